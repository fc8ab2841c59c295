package group

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
	"github.com/inelpandzic/imdgo/internal/failpoint"
	"github.com/inelpandzic/imdgo/internal/wait"
	"github.com/inelpandzic/imdgo/snapshot"
)

// The log is trimmed by its size in bytes. Raft itself counts entries, and ten thousand batches
// can take gigabytes. It would also look only every two minutes.

const (
	// trimPause is the time between two attempts to trim a log that cannot be trimmed at the
	// moment.
	trimPause = 20 * time.Millisecond
	// afterTransfer is how long a log on disk keeps the entries after a state that has been sent,
	// so that its receiver can go on from there.
	afterTransfer = 3 * time.Second
	// afterFailure is the pause after a disk could not store a snapshot.
	afterFailure = time.Second
	// maxHold is the maximum for which a batch is held back. Meanwhile a transfer can end before
	// the entries and values that it retains fill the log's share.
	maxHold = 100 * time.Millisecond
	// stampPause is the time between two empty batches of viewAhead.
	stampPause = time.Millisecond
)

// errTransferTooSlow is the error of a transfer of the state that retains too much.
var errTransferTooSlow = errors.New("the transfer of the state is so slow that the log entries and values which it " +
	"retains have filled the log's share of the memory budget")

// trim has the log trimmed if it exceeds its limit. It does not wait.
func (r *Replica) trim() {
	wait.Notify(r.compaction.full)
	if r.compaction.running.CompareAndSwap(false, true) {
		r.unanswered.run(r.trimLog)
	}
}

// trimWanted takes the next token of trim. Without one, the task ends.
func (c *compaction) trimWanted(ctx context.Context) bool {
	for {
		select {
		case <-ctx.Done():
			return false
		case <-c.full:
			return true
		default:
		}
		c.running.Store(false)
		if len(c.full) == 0 || !c.running.CompareAndSwap(false, true) {
			return false // if trim has been called meanwhile, it has begun another task
		}
	}
}

// trimLog has Raft trim its log until the log keeps its limit. If the state is in memory, the
// snapshot that Raft takes for this is only a mark, see [snapshot.MemoryStore].
func (r *Replica) trimLog() {
	for r.compaction.trimWanted(r.ctx) {
		if r.fsm.dropped.Load() && !r.space.isFull() {
			wait.Pause(r.ctx, trimPause)
			wait.Notify(r.compaction.full) // until the state has arrived
			continue
		}
		if r.files != nil {
			r.trimDisk()
			if wait.Pause(r.ctx, trimPause); r.hasOldSnapshot() || r.space.isFull() {
				wait.Notify(r.compaction.full)
			}
			continue
		}
		// A batch may need room although the log keeps its limit: the transfer of the state takes
		// the room, and has to end.
		if r.log.Bytes() <= r.Budget().LogLimit && !r.compaction.forState.Load() && !r.hasOldSnapshot() &&
			r.room() >= r.compaction.awaited.Load() {
			continue
		}
		if !r.lazy.Receiving() && !r.transferring() {
			err := r.trimNow()
			if _, lags := r.retained(); err == nil && (!lags || r.log.Bytes() <= r.Budget().LogLimit) {
				continue
			}
			if err != nil {
				r.group.cfg.Log.Debug("trimming the log", "bytes", r.log.Bytes(), "error", err)
			}
		}
		wait.Pause(r.ctx, trimPause)
		wait.Notify(r.compaction.full) // the log may still exceed its limit, although nothing is added
	}
}

// trimNow keeps half of the log's limit, so that a follower that is a little behind gets log
// entries and not the whole state. If a follower waits for the state, trimNow keeps half of the
// present log.
func (r *Replica) trimNow() error {
	c := r.raft.ReloadableConfig()
	c.TrailingLogs = r.log.Tail(r.Budget().LogLimit / 2)
	if r.compaction.forState.Swap(false) {
		c.TrailingLogs = min(c.TrailingLogs, r.log.Tail(r.log.Bytes()/2))
	}
	if err := r.raft.ReloadConfig(c); err != nil {
		return err
	}
	err := r.raft.Snapshot().Error()
	failpoint.At("log trimmed", r.group.Clock.Source)
	return err
}

// retained returns the first entry that a trim of a log in memory must keep, and whether a
// follower needs it.
//
//   - The last entry that this replica has applied stays. A state that is sent to a follower ends
//     with that entry, and Raft looks up the entry to go on from there. Raft's own entries are not
//     applied. The schedule: a barrier is the newest entry, and a trim leaves nothing else. A
//     follower is sent the state. Raft does not find the entry before the barrier, and sends the
//     same state again, for ever.
//   - If this node leads, the entries stay that a connected follower has not confirmed, as long as
//     an eighth of the log's share of the memory budget is free. The schedule: a follower does not
//     get the processor for ten milliseconds, and falls one batch behind. Without that batch in
//     the log, the follower would be sent the whole state.
func (r *Replica) retained() (first uint64, lags bool) {
	applied := r.fsm.applied().Index
	if !r.IsLeader() || r.room() <= max(r.minRoom(), r.compaction.awaited.Load()) {
		return applied, false
	}
	slowest, ok := r.rpc.Progress.Slowest()
	if !ok || slowest >= applied {
		return applied, false
	}
	return slowest, true
}

// viewAhead takes a view of the state for a follower that needs all of it. The follower drops its
// own state first if the new one is at least minLead entries ahead of its log, see
// [stateMachine.dropIfNeeded]. The follower's log ends before the log here begins. If the lead is
// smaller, the leader logs empty batches first. If none of them can be committed within maxHold,
// because that takes the follower, the view is taken as it is.
func (r *Replica) viewAhead() (snapshot.View, error) {
	first, err := r.log.FirstIndex()
	if err != nil {
		return nil, fmt.Errorf("looking up the first log entry: %w", err)
	}
	for began := time.Now(); r.fsm.applied().Index+1 < first+minLead && time.Since(began) < maxHold &&
		r.ctx.Err() == nil; {
		r.proposer.RequestTimestamp()
		wait.Pause(r.ctx, stampPause)
	}
	// The batch in flight may have found room for the log alone, before there was a view. With the
	// view, the values that it replaces need as much again.
	for began := time.Now(); ; {
		v, err := r.fsm.view()
		if err != nil || r.room() >= r.compaction.reserved.Load() || time.Since(began) > maxHold || r.ctx.Err() != nil {
			return v, err
		}
		v.Close()
		r.trim()
		wait.Pause(r.ctx, stampPause)
	}
}

// trimDisk is trimLog for a data directory. A snapshot writes the whole state. So the node takes
// one only if the log has grown by as much since the last one. The log goes back to the previous
// snapshot, in case the newest one is damaged, and to a snapshot that is being sent.
func (r *Replica) trimDisk() {
	var err error
	switch urgent := r.compaction.forState.Load() || r.hasOldSnapshot(); {
	case r.files.Receiving(): // that snapshot replaces the whole log
	case r.mustReclaim():
		err = r.reclaim()
	case urgent || r.isSnapshotDue():
		keep := r.files.Newest().Index
		if lowest, ok := r.files.Transferring(afterTransfer); ok && lowest < keep {
			if !urgent {
				return // a new snapshot would remove the one that is being sent
			}
			keep = lowest
		}
		r.log.Pin(keep)
		if err = r.dropOlder(keep); err == nil {
			err = r.trimNow()
		}
	}
	if err != nil && r.ctx.Err() == nil {
		r.group.cfg.Log.Warn("writing a snapshot", "event", "snapshot_failed", "error", err)
		if r.space.state.Load() != diskFull { // else reclaim has yet to try
			wait.Pause(r.ctx, afterFailure)
		}
	}
}

// SendState makes sure that Raft sends the state to a follower that has none, and whose log ends at
// a place. Raft would send the log if the log begins at entry 1. And with a data directory, Raft
// would send the newest snapshot, which may be older than the follower's log. If even the present
// state is older, an empty batch makes it newer.
func (r *Replica) SendState(end protocol.LogPosition) error {
	first, err := r.log.FirstIndex()
	if err != nil {
		return fmt.Errorf("looking up the first log entry: %w", err)
	}
	old := false
	if r.files != nil {
		newest := r.files.Newest()
		old = newest.Index <= end.Index || newest.Term < end.Term
	}
	if r.fsm.applied().Index <= end.Index {
		r.proposer.RequestTimestamp()
	}
	if first == 1 || old {
		r.compaction.forState.Store(true)
		r.trim()
	}
	return nil
}

// room returns how many bytes are free in the log's share. The log in memory takes that share, and
// the old values that a transfer of the state retains.
func (r *Replica) room() int64 {
	room := r.Budget().Log - r.logBytes()
	if r.group.cfg.OtherLogs != nil {
		room -= r.group.cfg.OtherLogs()
	}
	return room
}

// logBytes returns the size of a log in memory, with the old values that a transfer of the state
// retains.
func (r *Replica) logBytes() int64 {
	bytes := r.fsm.retainedBytes()
	if r.disk == nil {
		bytes += r.log.Bytes()
	}
	return bytes
}

// minRoom is the room in the log's share below which the leader keeps no more entries for a
// follower, and aborts a transfer of the state. Both need the same limit. Otherwise the entries
// that follow a state could be trimmed between the end of its transfer and the follower's next
// request, and the follower would be sent the whole state again.
func (r *Replica) minRoom() int64 { return r.Budget().Log / 8 }

// transferring reports whether the log must be left alone because the state is being sent. If
// there is hardly room left, or not enough for the batch that waits for room, the transfer is
// aborted.
func (r *Replica) transferring() bool {
	view := r.fsm.openView()
	if view == nil {
		return false
	}
	if r.room() <= max(r.minRoom(), r.compaction.awaited.Load()) {
		view.Abort(errTransferTooSlow)
		return false
	}
	return true
}

// reserve holds back a batch of this size until a transfer has ended or the log has been trimmed.
// It begins when a third of the log's share is free. The pause grows up to maxHold at minRoom,
// where a transfer would be aborted. If there is no room at all, the batch waits for it, at most
// for maxHold: it would wait for another node, which may be the slow one.
//
// While the state is being sent, the batch needs twice its size: once for the log, and once for
// the values that its entries replace, which the transfer retains.
func (r *Replica) reserve(ctx context.Context, bytes int) {
	began := time.Now()
	r.awaitRoom(ctx, bytes)
	if r.disk != nil {
		r.awaitDiskSpace(ctx, int64(bytes))
	}
	if took := time.Since(began); took > time.Millisecond { // else the batch was not held back
		r.group.cfg.Measure.LogFull.Add(int64(took))
	}
}

func (r *Replica) awaitRoom(ctx context.Context, bytes int) {
	third := r.Budget().Log / 3
	if room := r.room(); room > 0 && room < third {
		wait.Pause(ctx, min(maxHold, maxHold/10*time.Duration(third-room)/time.Duration(max(room-r.minRoom(), 1))))
	}
	r.compaction.reserved.Store(int64(bytes)) // before room() looks for a view of the state, see viewAhead
	defer r.compaction.awaited.Store(0)
	for began := time.Now(); r.room() < r.await(bytes) && time.Since(began) < maxHold && ctx.Err() == nil; {
		r.trim()
		wait.Pause(ctx, trimPause/10)
	}
}

// await records, and returns, how many bytes a batch waits for.
func (r *Replica) await(bytes int) int64 {
	n := int64(bytes)
	if r.fsm.openView() != nil {
		n *= 2
	}
	r.compaction.awaited.Store(n)
	return n
}

// hasRoom reports whether the log has room for entries of this size. If it has not, hasRoom
// has the log trimmed.
func (r *Replica) hasRoom(bytes int64) bool {
	if r.disk != nil {
		return r.fits(bytes)
	}
	if r.room() >= bytes {
		return true
	}
	r.trim()
	return false
}
