package node

import (
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/inelpandzic/imdgo/internal/membership/lifecycle"
)

// Loss describes the last time that this node discarded its cache entries because the cluster had lost
// data.
type Loss struct {
	At      time.Time // zero if there was no loss
	Entries int       // number of cache entries discarded
	Reason  string
	Total   uint64 // cache entries discarded in all losses since the process started
}

// lossRecord holds the latest Loss, and counts the changes of cluster that can lose writes. It is kept when the node
// rejoins the cluster.
type lossRecord struct {
	abandoned, recovered atomic.Uint64

	mu   sync.Mutex // guards last
	last Loss
}

// recordLoss is called with the reason why the node is about to rejoin its cluster. If that reason means
// that the local cache entries are lost, recordLoss records and logs the loss.
func (n *Node) recordLoss(reason error) {
	if !errors.As(reason, new(lifecycle.LossError)) {
		return
	}
	// Even a cluster without entries loses its invalidations in a merge, unless it has never committed anything.
	entries := n.Stats().Entries
	if r := n.metadata.Replica(); entries > 0 || r != nil && r.Progress().Committed > 0 {
		n.losses.abandoned.Add(1)
	}
	if entries == 0 {
		return
	}
	n.cfg.Logger.Error("discarding local cache entries, because the cluster lost writes; "+
		"after a merge, clear the maps that must not be stale",
		"event", "entries_lost", "entries", entries, "reason", reason)
	n.losses.mu.Lock()
	defer n.losses.mu.Unlock()
	n.losses.last = Loss{time.Now(), entries, reason.Error(), n.losses.last.Total + uint64(entries)}
}

// Loss returns the latest loss, or the zero value if there was none.
func (n *Node) Loss() Loss {
	n.losses.mu.Lock()
	defer n.losses.mu.Unlock()
	return n.losses.last
}
