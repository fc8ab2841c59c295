package group

import (
	"errors"

	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
)

// A cluster that has lost its quorum can be recovered as a new cluster, from the state of one node. That
// node stops its replica but keeps the state machine. The first replica of the new cluster starts from that
// state, as if it had installed a snapshot taken at the end of the old log.

// StopAndKeepState stops the replica and applies the rest of its log, because any of those entries may have
// been acknowledged. It returns the last log position.
func (g *Group) StopAndKeepState() (last protocol.LogPosition, err error) {
	r := g.takeReplica()
	if r == nil {
		return last, errors.New("no running replica")
	}
	type result struct {
		end protocol.LogPosition
		err error
	}
	finished := make(chan result, 1)
	r.stop(func() {
		last := r.LastPosition()
		finished <- result{last, errors.Join(r.applyUpTo(last.Index), r.removeOlderSnapshot())}
	}, false)
	select {
	case f := <-finished:
		return f.end, f.err
	default:
		return last, errStillRunning
	}
}

// StartRecovered is like [Group.Start], but bootstraps a new cluster from the group's in-memory state. It is for
// nodes without a data directory. last is the last position in the old log, and members is the initial
// configuration.
func (g *Group) StartRecovered(id *Identity, pool *rpc.Pool, last protocol.LogPosition,
	members Servers) (*Replica, error) {
	return g.startFromState(id, pool, Epoch{LogPosition: last, Voters: members}, true)
}
