package node

import (
	"fmt"
	"sync"
	"time"

	"github.com/inelpandzic/imdgo/internal/membership"
)

// Loss is the latest loss of this node's entries that the whole cluster has suffered.
type Loss struct {
	At      time.Time // zero: there was none
	Entries int
	Reason  string
	Total   uint64 // the entries of all losses since this process began
}

// losses records what the cluster has lost. It outlives the incarnations of the node.
type losses struct {
	mu   sync.Mutex // guards last
	last Loss
}

// noticeLoss records and logs the loss of all entries, if an incarnation ends for a reason that
// means one.
func (n *Node) noticeLoss(reason error) {
	entries := n.Stats().Entries
	if entries == 0 || !membership.LosesEntries(reason) {
		return
	}
	n.cfg.Logger.Error(fmt.Sprintf("this node drops its %d entries, because the cluster has lost newer ones: "+
		"they can be kept with WithUncleanRecovery, or with WithDataDir", entries),
		"event", "entries_lost", "entries", entries, "reason", reason)
	n.lost.mu.Lock()
	defer n.lost.mu.Unlock()
	n.lost.last = Loss{time.Now(), entries, reason.Error(), n.lost.last.Total + uint64(entries)}
}

// Loss returns the latest loss.
func (n *Node) Loss() Loss {
	n.lost.mu.Lock()
	defer n.lost.mu.Unlock()
	return n.lost.last
}
