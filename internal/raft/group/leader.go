package group

import (
	"context"
	"time"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/forward"
	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/transport"
)

// reportReadsTimeout bounds one call of [Membership.ReportReads].
const reportReadsTimeout = time.Second

// watch observes Raft, and runs the leader's tasks while this node leads.
//
// Raft drops observations when the channel is full, so an observation only means that the leader may have
// changed. LeaderCh keeps only the latest value, so it can deliver true twice if the leadership is lost and
// regained.
func (r *Replica) watch(m Membership) {
	observations := make(chan raft.Observation, 16)
	observer := raft.NewObserver(observations, false, func(o *raft.Observation) bool {
		switch o.Data.(type) {
		case raft.LeaderObservation, raft.FailedHeartbeatObservation, raft.ResumedHeartbeatObservation:
			return true
		}
		return false
	})
	r.raft.RegisterObserver(observer)
	defer r.raft.DeregisterObserver(observer)
	stop := func() {}
	defer func() { stop() }()
	reads := forward.NewReadReporter(r.State())
	report := time.NewTimer(reads.Interval)
	defer report.Stop()
	r.notifyLeaderChange(m)
	for {
		select {
		case <-r.life.ctx.Done():
			return
		case <-observations:
			r.notifyLeaderChange(m)
		case leading := <-r.raft.LeaderCh():
			r.group.UpdateContact() // record the last contact now, before unresponsive followers are forgotten
			stop()
			stop = func() {}
			if leading {
				stop = r.lead(m)
			}
		case <-r.rpc.Commits.Changed:
			if r.IsLeader() {
				r.Leadership.triggerReplication()
			}
		case <-report.C:
			if b := reads.Next(r.hasRemoteLeader()); len(b) > 0 {
				r.life.calls.Go(func() { r.reportReads(m, b) })
			}
			r.Versions.wakeForChange()
			report.Reset(reads.Interval)
		}
	}
}

func (r *Replica) notifyLeaderChange(m Membership) {
	r.group.LeaderChanged()
	m.LeaderChanged()
}

// lead starts the leader's tasks. The returned function stops them.
func (r *Replica) lead(m Membership) (stop func()) {
	ctx, cancel := context.WithCancel(r.life.ctx)
	cluster := &leaderHooks{Membership: m, replica: r}
	tasks := panics.Group{Fail: r.life.onPanic}
	tasks.Go(func() { r.Proposer.Lead(ctx, cluster) })
	tasks.Go(func() { m.Lead(ctx) })
	// Stop the stall detector last. A blocked state machine keeps the tasks above from exiting, and no new
	// tasks start until they do. If this node is re-elected in the meantime, the old detector must still be
	// running to make it step down.
	stallCtx, cancelStalls := context.WithCancel(r.life.ctx)
	stalls := panics.Group{Fail: r.life.onPanic}
	stalls.Go(func() { r.Leadership.watchStalls(stallCtx) })
	return func() {
		cancel()
		tasks.Wait()
		cancelStalls()
		stalls.Wait()
	}
}

func (r *Replica) reportReads(m Membership, reads []byte) {
	ctx, cancel := context.WithTimeout(r.life.ctx, reportReadsTimeout)
	defer cancel()
	m.ReportReads(ctx, reads)
}

// leaderHooks implements [proposer.Cluster].
type leaderHooks struct {
	Membership
	replica *Replica
}

// OnAccepting redirects the pending writes to this node.
func (h *leaderHooks) OnAccepting() { h.replica.group.LeaderChanged() }

// Prepare runs before the first batch of a term. It returns false if the leadership was lost.
func (h *leaderHooks) Prepare(ctx context.Context) bool {
	r := h.replica
	r.Versions.proposed.Store(0) // discard any protocol version proposed in an earlier term
	r.State().Visibility.FinishReplay()
	r.group.visibleFrom.Store(0) // a leader's state includes every acknowledged write
	prepared := h.PrepareLeadership(ctx)
	if !prepared {
		return false
	}
	r.time.caughtUp.Store(true)
	return true
}

// ProtocolVersion returns the result of [Versions.Next].
func (h *leaderHooks) ProtocolVersion() (version uint8, changes bool) {
	return h.replica.Versions.Next()
}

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
	applied := l.fsm.awaitApplied(ctx, index)
	if !applied {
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
