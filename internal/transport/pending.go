package transport

import (
	"container/list"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/hashicorp/golang-lru/v2/simplelru"
)

// minPendingAge is the minimum age of a handshake before a newer one can replace it. A node sends
// its preamble right after it connects. But if many clients connect at the same moment, the
// goroutine that reads the preamble may not have run yet. While all pending handshakes are younger
// than minPendingAge, the accept loop waits, and new connections stay in the kernel's queue. The
// port then accepts at most limit connections in each period of minPendingAge, so 2,000 idle
// connections delay a node by 0.2 s.
const minPendingAge = 25 * time.Millisecond

const (
	// maxNodes is the maximum number of hosts that pending remembers as those of nodes.
	maxNodes = 1024
	// nodeShare is the part of all places that the host of a node may take before its handshakes
	// can be replaced like those of strangers: strangers may share the address of a node.
	nodeShare = 8
)

// pending is the list of unfinished handshakes, oldest first. It holds at most limit handshakes.
type pending struct {
	limit int
	freed chan struct{} // receives a token when a handshake finishes; only the accept loop waits for it

	mu       sync.Mutex // guards the fields below, and handshake.removed
	queue    list.List  // of *handshake
	ofOrigin map[origin]int
	nodes    *simplelru.LRU[string, struct{}] // the hosts with which this node has had connections
}

// origin says whose handshakes count together.
type origin struct {
	addrs  string // a host, or a network whose hosts may all be one machine
	isNode bool
}

type handshake struct {
	conn    *conn
	origin  origin
	since   time.Time
	element *list.Element
	removed bool
}

func newPending(limit int) *pending {
	nodes, _ := simplelru.NewLRU[string, struct{}](maxNodes, nil) // fails only if the size is not positive
	return &pending{limit: limit, freed: make(chan struct{}, 1), ofOrigin: make(map[origin]int), nodes: nodes}
}

// admitted records that the host of an address has a node.
func (q *pending) admitted(node net.Addr) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.nodes.Add(hostOf(node.String()), struct{}{})
}

// origin returns the origin of an address. One machine can use all addresses of an IPv6 network
// with a prefix of 64 bits, so these addresses count together. The host of a node counts alone.
func (q *pending) origin(addr net.Addr) origin {
	host := hostOf(addr.String())
	if q.nodes.Contains(host) {
		return origin{host, true}
	}
	if ip, err := netip.ParseAddr(host); err == nil && ip.Unmap().Is6() {
		return origin{addrs: netip.PrefixFrom(ip, 64).Masked().String()}
	}
	return origin{addrs: host}
}

// add adds a handshake for c. If the list is full, it removes a handshake, see victim, and closes
// its connection. It returns nil if stop is closed first.
func (q *pending) add(c *conn, stop <-chan struct{}) *handshake {
	for {
		h, removed, wait := q.tryAdd(c)
		if removed != nil {
			removed.disconnect()
		}
		if h != nil {
			return h
		}
		timer := time.NewTimer(wait)
		select {
		case <-q.freed:
		case <-timer.C:
		case <-stop:
			timer.Stop()
			return nil
		}
		timer.Stop()
	}
}

// tryAdd adds a handshake for c. If the list is full, it first removes the victim and returns its
// connection, which the caller must disconnect. If the victim is younger than minPendingAge,
// tryAdd adds nothing and returns the time to wait.
func (q *pending) tryAdd(c *conn) (added *handshake, removed *conn, wait time.Duration) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.queue.Len() >= q.limit {
		victim := q.victim()
		if age := time.Since(victim.since); age < minPendingAge {
			return nil, nil, minPendingAge - age
		}
		q.remove(victim)
		removed = victim.conn
	}
	h := &handshake{conn: c, origin: q.origin(c.RemoteAddr()), since: time.Now()}
	h.element = q.queue.PushBack(h)
	q.ofOrigin[h.origin]++
	return h, removed, 0
}

// victim returns the oldest handshake of the origin that has the most. So a host that opens
// thousands of connections replaces only its own handshakes. If the thousands have different
// origins, the nodes keep their handshakes.
func (q *pending) victim() (victim *handshake) {
	most := -1
	for e := q.queue.Front(); e != nil; e = e.Next() {
		h := e.Value.(*handshake)
		n := q.ofOrigin[h.origin]
		if h.origin.isNode && n <= q.limit/nodeShare {
			n = 0
		}
		if n > most {
			victim, most = h, n
		}
	}
	return victim
}

// finish removes h. It returns false if a newer handshake has already replaced h.
func (q *pending) finish(h *handshake) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if h.removed {
		return false
	}
	q.remove(h)
	select {
	case q.freed <- struct{}{}:
	default:
	}
	return true
}

func (q *pending) remove(h *handshake) {
	q.queue.Remove(h.element)
	h.removed = true
	if q.ofOrigin[h.origin]--; q.ofOrigin[h.origin] == 0 {
		delete(q.ofOrigin, h.origin)
	}
}
