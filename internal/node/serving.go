package node

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/transport"
)

// servingState tells whether eventual lookups may use the local replica. Invalidations wait only for members that are
// checked in, so a node serves from its check-in until it discards its state or checks out.
//
// In none of these interleavings does a readable member serve a removed value:
//   - A starting node has the entry, and is read before it applies the removal. It is not readable. Get misses, and
//     GetOrLoad first catches up with the leader, or loads.
//   - A starting node loads the old row, and the removal does not wait for it. The value is local, and is checked
//     against the history, which holds the removal by the check-in.
//   - A node rejoins or recovers a cluster, and the state holds only the check-in of its old ID. It is readable only
//     after a check-in under the new ID.
//   - A node restarts from its data directory, and the state holds the check-in of its crashed predecessor. The leader
//     asks it. It confirms without waiting only until it sends its own check-in.
//   - A removed node is added again under its ID, and has served all along. Its check-in has become a gap, and the
//     leader also waits for the members that gaps name.
//   - The leader changes between the removal and the check-in. Check-ins are replicated, and the next leader also
//     applies the removal first.
//   - A node has checked out, but still holds its entries. It stops serving before it sends the check-out.
type servingState struct {
	active atomic.Bool // written with mu held

	mu     sync.Mutex
	closed bool
}

// suspend ends the serving until the next incarnation has checked in. The previous one must have stopped.
func (s *servingState) suspend() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.active.Store(false)
}

// IsServing reports whether eventual lookups of replicated maps may return local entries.
func (n *Node) IsServing() bool { return n.serving.active.Load() }

// IsCaughtUp reports whether the node serves, and its replica is at least as new as it has been since the node joined.
// A node that is cut off stays caught up. IsCaughtUp takes no lock.
func (n *Node) IsCaughtUp() bool {
	m := n.member.Load()
	return n.IsServing() && m != nil && m.HasEntries()
}

// StartServing makes [Node.IsServing] true, unless the node has taken another identity than p, or is closing.
func (n *Node) StartServing(p command.Process) {
	s := &n.serving
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.closed && p == n.Process() {
		s.active.Store(true)
	}
}

// StopServing makes [Node.IsServing] false permanently.
func (n *Node) StopServing() {
	s := &n.serving
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
	s.active.Store(false)
}

// PrepareCheckIn must precede the first check-in of each incarnation. It catches up, because invalidations wait for
// this node as soon as that check-in is committed.
func (n *Node) PrepareCheckIn(ctx context.Context) error {
	if err := n.Reads.Barrier(ctx); err != nil {
		return err
	}
	n.Confirmations.MarkStarted()
	return nil
}

// CheckOutsiders reports whether a process that may make invalidations runs outside the cluster. Between two
// incarnations, this node cannot rule that out.
func (n *Node) CheckOutsiders() bool {
	m := n.member.Load()
	return m == nil || m.CheckOutsiders()
}

// GoneOutsiders returns the number of such processes that have gone without joining. To a closing node, all have gone.
func (n *Node) GoneOutsiders(isClosing bool) uint64 { return n.process.GoneOutsiders(isClosing) }

// ReportsOutsider reports whether a member has told the leader of such a process.
func (n *Node) ReportsOutsider(member string) bool {
	m := n.member.Load()
	return m != nil && m.ReportsOutsider(transport.NodeID(member))
}

// AwaitChange sleeps for d, or until the node learns the cluster time or its leader may have changed.
func (n *Node) AwaitChange(ctx context.Context, d time.Duration) {
	select {
	case <-n.metadata.Clock.NextKnown():
	case <-n.connectivityChanged.Next():
	case <-time.After(d):
	case <-ctx.Done():
	}
}
