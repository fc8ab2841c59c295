package group

import (
	"context"
	"time"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
	"github.com/inelpandzic/imdgo/internal/transport"
)

// leaderLog is the Raft log as the proposer sees it. It implements [proposer.Log].
type leaderLog struct{ *Replica }

// Applied returns the position of the last applied entry.
func (l leaderLog) Applied() protocol.LogPosition { return l.fsm.applied() }

// Apply appends entry to the Raft log, and waits until this node has applied it.
func (l leaderLog) Apply(entry []byte, timeout time.Duration) error {
	return l.Leadership.submit(func() raft.Future { return l.raft.Apply(entry, timeout) })
}

// CatchUp waits until this node has applied all commands in its log, which include everything that previous
// leaders committed. Raft's Barrier does the same, but appends an entry, and so costs another round trip
// after each election.
func (l leaderLog) CatchUp(ctx context.Context) bool {
	var last raft.Log
	index := l.fsm.lastApplied.Load()
	// An error means that the log is empty because all its entries were applied and compacted.
	if err := l.log.GetLog(l.raft.LastIndex(), &last); err == nil {
		index = lastCommand(l.log, last, l.fsm.lastApplied.Load)
	}
	if !l.fsm.awaitApplied(ctx, index) {
		return false
	}
	l.fsm.applied() // takes the lock, and so waits until Apply has also updated the clock
	return true
}

// MatchIndexes returns the match index of each connected follower for which it is known.
func (l leaderLog) MatchIndexes() map[transport.NodeID]uint64 {
	indexes := make(map[transport.NodeID]uint64)
	for _, s := range l.Servers() {
		id := transport.NodeID(s.ID)
		index := l.MatchIndex(id)
		addr, incarnation, err := id.Split()
		if index == 0 || err != nil {
			continue
		}
		if _, connected := l.pool.FramesReceived(addr); connected == incarnation {
			indexes[id] = index
		}
	}
	return indexes
}
