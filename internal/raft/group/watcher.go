package group

import (
	"context"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/forward"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/raft/proposer"
)

// reportReadsTimeout bounds one call of [Membership.ReportReads].
const reportReadsTimeout = time.Second

// A watcher is the task that reacts to the events of a running replica's Raft node.
type watcher struct {
	node       *raftNode
	life       *lifetime
	fsm        *stateMachine
	proposer   *proposer.Proposer
	leadership *Leadership
	versions   *Versions
	sender     *forward.Sender
	contact    *leaderContact
	logger     hclog.Logger
}

// run observes Raft, and runs the leader's tasks while this node leads.
//
// Raft drops observations when the channel is full, so an observation only means that the leader may have
// changed. LeaderCh keeps only the latest value, so it can deliver true twice if the leadership is lost and
// regained.
func (w *watcher) run(m Membership) {
	observations := make(chan raft.Observation, 16)
	observer := raft.NewObserver(observations, false, func(o *raft.Observation) bool {
		switch o.Data.(type) {
		case raft.LeaderObservation, raft.FailedHeartbeatObservation, raft.ResumedHeartbeatObservation:
			return true
		}
		return false
	})
	unreachable := make(map[raft.ServerID]bool)
	w.node.raft.RegisterObserver(observer)
	defer w.node.raft.DeregisterObserver(observer)
	stop := func() {}
	defer func() { stop() }()
	reads := forward.NewReadReporter(w.fsm.state)
	report := time.NewTimer(reads.Interval)
	defer report.Stop()
	w.notifyLeaderChange(m)
	for {
		select {
		case <-w.life.ctx.Done():
			return
		case o := <-observations:
			w.notifyLeaderChange(m)
			w.logReachability(o, unreachable)
		case leading := <-w.node.raft.LeaderCh():
			w.contact.update() // record the last contact now, before unresponsive followers are forgotten
			stop()
			stop = func() {}
			if leading {
				stop = w.lead(m)
			}
		case <-w.node.rpc.Commits.Changed:
			if w.node.IsLeader() {
				w.leadership.triggerReplication()
			}
		case <-report.C:
			if b := reads.Next(w.node.hasRemoteLeader()); len(b) > 0 {
				w.life.calls.Go(func() { w.reportReads(m, b) })
			}
			w.versions.wakeForChange()
			report.Reset(reads.Interval)
		}
	}
}

func (w *watcher) notifyLeaderChange(m Membership) {
	w.sender.LeaderChanged()
	m.LeaderChanged()
}

// lead starts the leader's tasks. The returned function stops them.
func (w *watcher) lead(m Membership) (stop func()) {
	ctx, cancel := context.WithCancel(w.life.ctx)
	cluster := &leaderHooks{Membership: m, fsm: w.fsm, versions: w.versions, sender: w.sender}
	tasks := panics.Group{Fail: w.life.onPanic}
	tasks.Go(func() { w.proposer.Lead(ctx, cluster) })
	tasks.Go(func() { m.Lead(ctx) })
	// Stop the stall detector last. A blocked state machine keeps the tasks above from exiting, and no new
	// tasks start until they do. If this node is re-elected in the meantime, the old detector must still be
	// running to make it step down.
	stallCtx, cancelStalls := context.WithCancel(w.life.ctx)
	stalls := panics.Group{Fail: w.life.onPanic}
	stalls.Go(func() { w.leadership.watchStalls(stallCtx, w.proposer) })
	return func() {
		cancel()
		tasks.Wait()
		cancelStalls()
		stalls.Wait()
	}
}

func (w *watcher) reportReads(m Membership, reads []byte) {
	ctx, cancel := context.WithTimeout(w.life.ctx, reportReadsTimeout)
	defer cancel()
	m.ReportReads(ctx, reads)
}

// logReachability logs when a member becomes unreachable or reachable again.
func (w *watcher) logReachability(o raft.Observation, unreachable map[raft.ServerID]bool) {
	switch data := o.Data.(type) {
	case raft.FailedHeartbeatObservation:
		if !unreachable[data.PeerID] {
			unreachable[data.PeerID] = true
			w.logger.Warn("member is unreachable", "event", "member_unreachable", "node", data.PeerID,
				"last_contact", data.LastContact)
		}
	case raft.ResumedHeartbeatObservation:
		delete(unreachable, data.PeerID)
		w.logger.Info("member is reachable again", "event", "member_reachable", "node", data.PeerID)
	}
}

// leaderHooks implements [proposer.Cluster].
type leaderHooks struct {
	Membership
	fsm      *stateMachine
	versions *Versions
	sender   *forward.Sender
}

// OnAccepting redirects the pending writes to this node.
func (h *leaderHooks) OnAccepting() { h.sender.LeaderChanged() }

// Prepare runs before the first batch of a term. It returns false if the leadership was lost.
func (h *leaderHooks) Prepare(ctx context.Context) bool {
	h.versions.proposed.Store(0) // discard any protocol version proposed in an earlier term
	h.fsm.state.Visibility.FinishReplay()
	h.fsm.role.onLeading()
	if !h.PrepareLeadership(ctx) {
		return false
	}
	h.fsm.time.caughtUp.Store(true)
	return true
}

// ProtocolVersion returns the result of [Versions.Next].
func (h *leaderHooks) ProtocolVersion() (version uint8, changes bool) { return h.versions.Next() }
