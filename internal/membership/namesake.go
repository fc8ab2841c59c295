package membership

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"sync/atomic"
	"time"

	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/wait"
)

// Two processes with the same name cannot talk to each other, and each finds itself in the list. So
// a listed name belongs to the process to which it leads. The other process leaves its cluster, and
// waits until the name leads to no namesake any more.
//
// The schedule that requires this: the list has one name. Its node moves, and the name server's
// answer is old. A job starts at the former IP address, and takes the name. Both processes found a
// cluster.
//
// If one node is enough to found a cluster, any process to which the name leads counts as a
// namesake. It may use another form of the name, and it finds itself in the list all the same.
//
// A node with a data directory does not drop its data because of a name server. It stays in its
// cluster, and calls the namesake again and again, which then founds no cluster.

// namePause is the time between two looks where this node's name leads, unless a namesake is known,
// or could found a cluster alone.
const namePause = 5 * time.Second

// namesakes is a process's knowledge of other processes with its name.
type namesakes struct {
	met      atomic.Pointer[time.Time] // when this process last met one; nil: never
	hasName  atomic.Bool               // this node's name is listed, and leads to one of them
	released atomic.Bool               // since met, the name has stopped leading to the other process
}

func (n *namesakes) metWithin(d time.Duration) bool {
	met := n.met.Load()
	return met != nil && time.Since(*met) < d
}

// SharesAddress is called when this node has met a process with its own address.
func (m *Member) SharesAddress() {
	now := time.Now()
	m.cfg.Process.namesakes.met.Store(&now)
	m.cfg.Process.namesakes.released.Store(false)
	if c := m.duplicateAddress(); m.cfg.Process.conflicts.add(c) {
		m.cfg.Log.Warn(c.Text, "event", c.Name)
	}
}

// duplicateAddress is the only conflict that a node cannot always verify: it has no way to dial a
// process that advertises the same address, unless the address leads there.
func (m *Member) duplicateAddress() Conflict {
	return newConflict("config_mismatch", "another process also has the address %s: give each process an address of "+
		"its own, see WithAdvertiseAddr", m.cfg.Address)
}

// nameWatch finds out whether this node's address leads to a namesake.
type nameWatch struct {
	*Member
	ips        []netip.Addr          // the name server's last answer for the address
	last       transport.Incarnation // the process that has answered there last
	isNamesake bool                  // that process is a namesake
}

// watchName looks where this node's address leads. If the address is a listed host name, watchName
// looks again and again, because the name server can change its answer.
func (m *Member) watchName(ctx context.Context) {
	w := &nameWatch{Member: m}
	if len(m.cfg.Members) > 0 { // else the node has no port
		w.look(ctx)
	}
	close(m.forming.named)
	_, err := netip.ParseAddrPort(m.cfg.Address)
	isHostName, namesakes := err != nil, &m.cfg.Process.namesakes
	for m.cfg.Listed && (isHostName || namesakes.metWithin(conflictFor)) {
		isUrgent, pause := m.list.needed() == 1 || namesakes.metWithin(conflictFor), namePause
		if isUrgent {
			pause = rosterPause // a namesake waits for maxCall
		}
		if wait.Pause(ctx, pause); ctx.Err() != nil {
			return
		}
		if !w.isListed(ctx) {
			namesakes.hasName.Store(false)
		} else if isUrgent || w.mayLeadElsewhere(ctx) {
			w.look(ctx)
		}
	}
}

func (w *nameWatch) isListed(ctx context.Context) bool {
	return w.cfg.Listed && slices.Contains(w.cfg.Seeds.Addresses(ctx, lookUpEvery), w.cfg.Address)
}

// mayLeadElsewhere asks only the name server, because a connection costs a handshake of TLS.
func (w *nameWatch) mayLeadElsewhere(ctx context.Context) bool {
	ips := w.cfg.Seeds.Resolve(ctx, w.cfg.Address)
	if len(ips) > 0 && !slices.Equal(ips, w.ips) {
		w.ips, w.last, w.isNamesake = ips, 0, false
	}
	return len(ips) > 0 && w.last != w.home.Incarnation
}

// look dials this node's address, and records the result.
//
// If the address leads to any other process, a leader hands over, because no node could find it to
// join. The schedule: a job has the long name of a pod, and leads. The pod starts under a short
// form of that name.
func (w *nameWatch) look(ctx context.Context) {
	asking, cancel := context.WithTimeout(ctx, identifyTimeout)
	defer cancel()
	other, err := w.cfg.Hub.IdentifyAt(asking, w.cfg.Address)
	isOther := err == nil && other != w.home.Incarnation && w.isListed(ctx) && !w.leadsToSeveral(ctx)
	isTaken := err == nil && w.findNamesake(asking, other) && isOther
	if ctx.Err() == nil && w.cfg.Process.namesakes.hasName.Swap(isTaken) != isTaken {
		w.cfg.Process.namesakes.released.Store(!isTaken)
		wait.Notify(w.changed)
	}
	if l := w.leading(); l != nil && isOther {
		soon, cancel := context.WithTimeout(ctx, exchangeTimeout)
		defer cancel()
		_ = l.handleTransfer(soon, "") // else the next look tries again
	}
}

// leadsToSeveral reports whether this node's name has several IP addresses of one family. This node
// may be one of them, so it keeps the name. The schedule: the list has the name of a service with
// one container, which takes that name. Then the service is scaled out.
func (w *nameWatch) leadsToSeveral(ctx context.Context) bool {
	ips := w.cfg.Seeds.Resolve(ctx, w.cfg.Address)
	v4 := len(slices.DeleteFunc(slices.Clone(ips), netip.Addr.Is6))
	return v4 > 1 || len(ips)-v4 > 1
}

// findNamesake reports whether the process at this node's address is a namesake.
//
// The namesake notices the question for its name, and waits for maxCall before it founds a cluster.
// So this node asks each incarnation only once, unless this node stays in a cluster.
func (w *nameWatch) findNamesake(ctx context.Context, other transport.Incarnation) bool {
	switch {
	case other == w.home.Incarnation:
		w.last, w.isNamesake = other, false
	case other != w.last || w.isNamesake && w.home.Cluster() != 0:
		name, err := w.cfg.Hub.NameAt(ctx, w.cfg.Address, other)
		if err != nil {
			return other == w.last
		}
		w.last, w.isNamesake = other, name == w.home.Name || w.list.needed() == 1 && w.isListed(ctx)
	}
	if w.isNamesake {
		w.SharesAddress()
	}
	return w.isNamesake
}

// yieldName returns an error if this node must leave its cluster, because its name leads to a
// namesake.
func (c *core) yieldName() error {
	if !c.cfg.Process.namesakes.hasName.Load() || c.home.Cluster() == 0 || c.home.IsDurable() {
		return nil
	}
	if c.home.IsOnlyVoter() {
		return &lossError{c.takenName()}
	}
	return errors.New(c.takenName())
}

func (c *core) takenName() string {
	return fmt.Sprintf("the address %s of this node leads to another process", c.cfg.Address)
}

// hasOwnName reports whether this node may look for a cluster under its name.
func (f *forming) hasOwnName(ctx context.Context) bool {
	select {
	case <-f.named:
	case <-ctx.Done():
		return false
	}
	if !f.cfg.Process.namesakes.hasName.Load() {
		return true
	}
	text := f.takenName() + "; this node waits until that ends"
	f.search.Store(&text)
	return false
}
