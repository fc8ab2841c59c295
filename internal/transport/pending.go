package transport

import (
	"container/list"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/hashicorp/golang-lru/v2/simplelru"

	"github.com/inelpandzic/imdgo/internal/wait"
)

// minPendingAge is how old a handshake must be before a newer one can evict it. A node sends its preamble
// right after it connects, but during a burst of connections, the goroutine that reads it may not have run
// yet. While the handshake to evict is younger than minPendingAge, the accept loop waits and new
// connections stay in the kernel's backlog. At most MaxHandshakes connections are then accepted per
// minPendingAge, so 2,000 idle connections delay a legitimate one by 0.2 s.
const minPendingAge = 25 * time.Millisecond

const (
	// maxKnownHosts is the maximum number of hosts that are remembered as running a node.
	maxKnownHosts = 1024
	// knownHostShare limits the protection of a known host, which is one that has completed a handshake
	// before. Its handshakes are evicted last, as long as they take at most 1/knownHostShare of the slots.
	// The protection is limited because unknown clients may share the host's address.
	knownHostShare = 8
)

// pendingHandshakes is the list of unfinished handshakes, oldest first. It holds at most limit of them.
type pendingHandshakes struct {
	limit int
	freed chan struct{} // signaled when a handshake finishes; only the accept loop receives

	mu         sync.Mutex                       // guards the fields below, and handshake.removed
	queue      list.List                        // of *handshake
	perSource  map[source]int                   // number of handshakes in queue, by source
	knownHosts *simplelru.LRU[string, struct{}] // hosts that have completed a handshake
}

// A source is a set of remote addresses whose handshakes are counted together.
type source struct {
	addrs string // a host, or an IPv6 /64 prefix
	known bool   // the host has completed a handshake before
}

// handshake is a pending handshake on an inbound connection.
type handshake struct {
	conn    *conn
	source  source
	start   time.Time
	element *list.Element // position in pendingHandshakes.queue
	removed bool          // the handshake has finished or was evicted
}

func newPendingHandshakes(limit int) *pendingHandshakes {
	knownHosts, _ := simplelru.NewLRU[string, struct{}](maxKnownHosts, nil) // fails only if the size is not positive
	return &pendingHandshakes{
		limit:      limit,
		freed:      make(chan struct{}, 1),
		perSource:  make(map[source]int),
		knownHosts: knownHosts,
	}
}

// markKnown records that the host of the given address runs a node.
func (p *pendingHandshakes) markKnown(node net.Addr) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.knownHosts.Add(hostOf(node.String()), struct{}{})
}

// source returns the source of addr. One machine can use every address in an IPv6 /64, so the whole prefix
// is one source. A known host is always a source of its own.
func (p *pendingHandshakes) source(addr net.Addr) source {
	host := hostOf(addr.String())
	if p.knownHosts.Contains(host) {
		return source{host, true}
	}
	if ip, err := netip.ParseAddr(host); err == nil && ip.Unmap().Is6() {
		return source{addrs: netip.PrefixFrom(ip, 64).Masked().String()}
	}
	return source{addrs: host}
}

// add registers a handshake for c. If the list is full, it evicts another handshake and disconnects it. It
// returns nil if stop is closed first.
func (p *pendingHandshakes) add(c *conn, stop <-chan struct{}) *handshake {
	for {
		h, evicted, wait := p.tryAdd(c)
		if evicted != nil {
			evicted.disconnect()
		}
		if h != nil {
			return h
		}
		timer := time.NewTimer(wait)
		select {
		case <-p.freed:
		case <-timer.C:
		case <-stop:
			timer.Stop()
			return nil
		}
		timer.Stop()
	}
}

// tryAdd registers a handshake for c. If the list is full, it first evicts the handshake chosen by victim and
// returns its connection, which the caller must disconnect. If that handshake is younger than minPendingAge,
// tryAdd changes nothing and returns the time to wait.
func (p *pendingHandshakes) tryAdd(c *conn) (added *handshake, evicted *conn, wait time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.queue.Len() >= p.limit {
		victim := p.victim()
		if age := time.Since(victim.start); age < minPendingAge {
			return nil, nil, minPendingAge - age
		}
		p.remove(victim)
		evicted = victim.conn
	}
	h := &handshake{conn: c, source: p.source(c.RemoteAddr()), start: time.Now()}
	h.element = p.queue.PushBack(h)
	p.perSource[h.source]++
	return h, evicted, 0
}

// victim returns the oldest handshake of the source with the most handshakes, so a host that opens
// thousands of connections evicts only its own. Known hosts keep their handshakes even if the flood comes
// from many sources.
func (p *pendingHandshakes) victim() (victim *handshake) {
	highest := -1
	for e := p.queue.Front(); e != nil; e = e.Next() {
		h := e.Value.(*handshake)
		n := p.perSource[h.source]
		if h.source.known && n <= p.limit/knownHostShare {
			n = 0
		}
		if n > highest {
			victim = h
			highest = n
		}
	}
	return victim
}

// finish removes h. It returns false if h has already been evicted.
func (p *pendingHandshakes) finish(h *handshake) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if h.removed {
		return false
	}
	p.remove(h)
	wait.Notify(p.freed)
	return true
}

func (p *pendingHandshakes) remove(h *handshake) {
	p.queue.Remove(h.element)
	h.removed = true
	p.perSource[h.source]--
	if p.perSource[h.source] == 0 {
		delete(p.perSource, h.source)
	}
}
