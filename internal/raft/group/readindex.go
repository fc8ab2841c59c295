package group

import (
	"context"
	"errors"
	"time"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/failpoint"
)

// A ReadIndex is a log index and a cluster time. A replica that has applied the log up to Index holds every
// write that was acknowledged before the read index was requested.
type ReadIndex struct {
	Index uint64 `msgpack:"index"`
	Time  int64  `msgpack:"time"` // cluster time
}

// errNotConfirmed is returned if this node is not the leader, or a quorum does not confirm that it is.
var errNotConfirmed = errors.New("leadership not confirmed by a quorum")

// ReadIndex returns a read index for linearizable reads (Raft thesis, section 6.4), if this node is the
// leader. It appends nothing to the log, so it never waits for a disk.
//
// The leader records its commit index, and then requests the other voters' terms. If a quorum is still in
// the leader's term, no other leader existed when they responded, so no write beyond the commit index can
// have been acknowledged. Raft's VerifyLeader is not sufficient: it accepts responses to heartbeats sent
// before the read, and allowed stale reads in 7 of 16 trials. The commit index must belong to the current
// term, because until then a new leader may not know which earlier entries are committed.
//
// A node that is elected right after a restart does not know the cluster time until it has queried the
// other nodes. It returns an error until then, because expired entries would appear to be live.
func (r *Replica) ReadIndex(ctx context.Context) (ReadIndex, error) {
	term := r.currentTerm()
	if !r.IsLeader() || r.currentTerm() != term {
		return ReadIndex{}, errNotConfirmed
	}
	committed := r.raft.CommitIndex()
	p := ReadIndex{Time: r.Clock().Now()}
	if p.Time == 0 {
		return ReadIndex{}, errNotConfirmed // the cluster time is unknown
	}
	var entry raft.Log
	if err := r.log.GetLog(committed, &entry); err != nil || entry.Term != term {
		return ReadIndex{}, errors.Join(errNotConfirmed, err)
	}
	p.Index = lastCommand(r.log, entry, r.fsm.lastApplied.Load)
	failpoint.At("read index taken", r.Clock().Source)
	if !r.confirmTerm(ctx, term) {
		return ReadIndex{}, errNotConfirmed
	}
	return p, nil
}

// HasQuorum reports whether a quorum confirms within a second that this node is still the leader.
func (r *Replica) HasQuorum(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	_, err := r.ReadIndex(ctx)
	return err == nil
}

// lastCommand returns the index of the last command at or before entry. Raft's internal entries, such as
// barriers, never reach the state machine, so a reader that waited for their indexes could block
// indefinitely. lastApplied returns the index of the last applied command. If an entry is missing from the
// log, it has just been applied and compacted, so lastCommand returns the current result of lastApplied.
func lastCommand(log raft.LogStore, entry raft.Log, lastApplied func() uint64) uint64 {
	index := entry.Index
	for ; index > lastApplied() && entry.Type != raft.LogCommand; index-- {
		if log.GetLog(index-1, &entry) != nil {
			return lastApplied()
		}
	}
	return index
}
