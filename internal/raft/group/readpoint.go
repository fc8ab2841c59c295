package group

import (
	"context"
	"errors"
	"time"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/failpoint"
)

// ReadIndex is a point in the log and in time. A replica that has applied the log up to this point
// has everything that was acknowledged before the question for it.
type ReadIndex struct {
	Index uint64 `msgpack:"index"`
	Time  int64  `msgpack:"time"` // the cluster's time
}

// errNotConfirmed is returned if this node does not lead, or a majority does not confirm that.
var errNotConfirmed = errors.New("no majority has confirmed that this node leads")

// ReadPoint returns a point for linearizable reads, if this node leads. It writes nothing to the
// log, so with a data directory no disk has to confirm anything.
//
// The leader notes its commit index, and then asks the other voters for their term. If a majority
// is still in the leader's term, there was no other leader when they answered. So no node can have
// acknowledged a write that the commit index lacks. Raft's own VerifyLeader does not do: the answer
// to a heartbeat that was sent before the read satisfies it, and returned stale reads in 7 of 16
// tries. The commit index must be of an entry of this term. Before that, a new leader may not know
// which entries of its predecessors are committed.
//
// A node that has restarted and is elected at once does not know the time until it has asked the
// others. Until then, an expired entry would seem to be there.
func (r *Replica) ReadPoint(ctx context.Context) (ReadIndex, error) {
	term := r.currentTerm()
	if !r.IsLeader() || r.currentTerm() != term {
		return ReadIndex{}, errNotConfirmed
	}
	committed := r.raft.CommitIndex()
	p := ReadIndex{Time: r.group.Clock.Now()}
	if p.Time == 0 {
		return ReadIndex{}, errNotConfirmed // see the last paragraph
	}
	var entry raft.Log
	if err := r.log.GetLog(committed, &entry); err != nil || entry.Term != term {
		return ReadIndex{}, errors.Join(errNotConfirmed, err)
	}
	p.Index = lastCommand(r.log, entry, r.fsm.complete.Load)
	failpoint.At("read point taken", r.group.Clock.Source)
	if !r.confirmTerm(ctx, term) {
		return ReadIndex{}, errNotConfirmed
	}
	return p, nil
}

// HasMajority reports whether a majority confirms, within a second, that this node still leads.
func (r *Replica) HasMajority(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	_, err := r.ReadPoint(ctx)
	return err == nil
}

// lastCommand returns the index of the last command up to an entry. The state machine does not get
// Raft's own entries, so it never reaches their indexes. complete returns the last command that has
// been applied. If the log does not go back far enough, the removed entries have been applied. So
// lastCommand calls complete after that, because the log may be trimmed meanwhile.
func lastCommand(log raft.LogStore, entry raft.Log, complete func() uint64) uint64 {
	index := entry.Index
	for ; index > complete() && entry.Type != raft.LogCommand; index-- {
		if log.GetLog(index-1, &entry) != nil {
			return complete()
		}
	}
	return index
}

// confirmTerm reports whether a majority of the voters is still in a term in which this node leads.
func (r *Replica) confirmTerm(ctx context.Context, term uint64) bool {
	var others []raft.ServerAddress
	voters, confirmed := 0, 0
	for _, s := range r.Servers() {
		switch {
		case s.Suffrage != raft.Voter:
			continue
		case s.ID == r.ServerID():
			confirmed++
		default:
			others = append(others, s.Address)
		}
		voters++
	}
	enough := voters/2 + 1 - confirmed
	return r.rpc.Confirm(ctx, others, term, enough)
}
