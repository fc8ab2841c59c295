package membership

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/membership/failover"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/wait"
)

// joinedState implements the state in which a node belongs to a cluster. It obtains the replicated state and the
// cluster time from the leader, and requests its promotion to voter. Without a leader, it determines whether
// the cluster can still elect one.
type joinedState struct {
	*core
	discoverer *discoverer // collects the promises for a recovery
	detector   *failover.Detector

	lostQuorum   atomic.Pointer[LostQuorum]   // nil while the cluster can elect a leader
	recovering   atomic.Bool                  // Run must return ErrRecover
	caughtUp     atomic.Bool                  // this node is a non-voter that has caught up
	votersFull   atomic.Bool                  // the leader denied the promotion: there are enough voters
	recoveryPlan atomic.Pointer[RecoveryPlan] // the cluster that a pending recovery will start, or nil

	// Only Member.Run accesses the remaining fields.
	quorumLostAt      time.Time // when this node found that no leader can be elected; otherwise zero
	lastSettingsCheck time.Time // when this node last compared its settings with the leader's
	lastSelfLookup    time.Time // when findSelf last polled the seeds
	warnedNoDataDir   string    // the members that compareDurability last warned about
}

// syncWithLeader obtains the state and the time from the leader, and requests a promotion once this node
// has caught up. It returns the time until it should be called again.
func (js *joinedState) syncWithLeader(ctx context.Context, leader string,
	incarnation transport.Incarnation) time.Duration {
	if !js.peers.ensureState(ctx, js.metadata, leader) {
		return jitter(2 * discoverInterval)
	}
	clockKnown := js.clock.Await(ctx, leader, incarnation)
	if clockKnown {
		js.dropNewerData()
	}
	suffrage, ok := js.metadata.Suffrage()
	if !ok {
		return rolePollInterval // the log entry that adds this node is still in flight
	}
	if suffrage == raft.Voter {
		js.caughtUp.Store(false) // if it is demoted as unresponsive, it must catch up again
	}
	if clockKnown && suffrage == raft.Voter && time.Since(js.lastSettingsCheck) < settingsCheckInterval {
		return wait.UntilNextTick(stableCheckInterval)
	}
	status, err := StatusResponse{IsLeader: true}, error(nil)
	if !js.metadata.IsLeader() {
		status, err = call(ctx, js.peers, leader, methodStatus, StatusRequest{})
	}
	if !clockKnown || err != nil || !status.IsLeader {
		return rolePollInterval
	}
	js.lastSettingsCheck = time.Now()
	js.compareDurability()
	if suffrage == raft.Voter || js.requestPromotion(ctx, leader, status.CommitIndex) {
		return wait.UntilNextTick(stableCheckInterval)
	}
	return rolePollInterval
}

// requestPromotion requests a promotion once this node's log reaches commit, the leader's commit index. It
// returns true if the cluster has enough voters, so that this node remains a non-voter.
func (js *joinedState) requestPromotion(ctx context.Context, leader string, commit uint64) (votersFull bool) {
	js.findSelf(ctx)
	caughtUp := js.catchUp(ctx, commit)
	js.caughtUp.Store(caughtUp)
	if !caughtUp {
		return false // a voter needs a complete log
	}
	r, err := call(ctx, js.peers, leader, methodPromote, PromoteRequest{})
	if err == nil && !r.Granted {
		js.cfg.Log.Debug("promotion denied", "reason", r.Reason)
	}
	js.votersFull.Store(err == nil && r.VotersFull)
	return r.VotersFull
}

// findSelf checks again whether this node is one of the seeds, in case DNS did not list it at startup. DNS
// may list it under another name, so findSelf also polls the addresses to see whether one leads back to
// this node.
//
// Scenario: three pods move while their DNS records are stale. One of them bootstraps a cluster with a
// batch job that took over an old address, and the other two join. The job exits, so the first pod must
// recover, which needs a quorum of seeds. It would never get one if the other two pods still did not count
// as seeds.
func (js *joinedState) findSelf(ctx context.Context) {
	if js.isSeed.Load() || !js.seeds.isDynamic() {
		return
	}
	addrs, p := js.cfg.Seeds.Addresses(ctx, selfLookupInterval), pollResult{}
	if js.lastSelfLookup = cmp.Or(js.lastSelfLookup, time.Now()); time.Since(js.lastSelfLookup) >= selfLookupInterval {
		js.lastSelfLookup, p = time.Now(), js.peers.poll(ctx, addrs)
	}
	js.isSeed.Store(js.seeds.containsSelf(addrs, p))
}

var errNotPromoted = errors.New("node has not been promoted to voter yet")

// CheckRole returns nil if this node's role is stable, so that a rolling update may stop the next node. A
// voter's role is stable, and so is that of a non-voter that is not needed to replace an unresponsive
// voter. A newly promoted voter also waits until the voter that it replaces is demoted.
func (m *Member) CheckRole(ctx context.Context) error {
	suffrage, member := m.metadata.Suffrage()
	voter := member && suffrage == raft.Voter
	leader, known := m.metadata.Leader()
	switch {
	case voter && !m.mustCheckRole.Load():
		return nil
	case !member || !voter && !m.joinedState.votersFull.Load():
		return errNotPromoted
	case !known:
		return errors.New("leader is unknown")
	}
	_, err := callGranted(ctx, m.peers, leader.Addr, methodCheckRole, CheckRoleRequest{})
	m.mustCheckRole.Store(err != nil)
	return err
}

// catchUp waits up to maxVoterLag for this node's log to reach commit, the leader's commit index, and
// reports whether it did. If so, the node lags by at most maxVoterLag. This is one catch-up round as in
// section 4.2.1 of Ongaro's thesis (Consensus: Bridging Theory and Practice, 2014).
//
// Checking without waiting would be too strict. Scenario: the leader commits a log entry every 2 ms with a
// nearby voter, and this node is 10 ms away. Its log always trails the commit index by the few entries that
// are in flight, so it would not be promoted until the writes stop.
func (js *joinedState) catchUp(ctx context.Context, commit uint64) bool {
	for start := time.Now(); ; wait.Sleep(ctx, maxVoterLag/100) {
		if js.metadata.Progress().Last >= commit {
			return true
		}
		if ctx.Err() != nil || time.Since(start) > maxVoterLag {
			return false
		}
	}
}

// compareDurability warns once if only some members use a data directory. A node may have been restarted
// without its directory by mistake.
func (js *joinedState) compareDurability() {
	without := strings.Join(js.Health.Table().WithoutDataDir(), " ")
	if without != "" && without != js.warnedNoDataDir {
		js.cfg.Log.Warn("some members have no data directory, so a full restart can lose entries: "+
			"set WithDataDir on all nodes or on none", "event", "data_dir_mismatch",
			"nodes_without_data_dir", without)
	}
	js.warnedNoDataDir = without
}

// incarnationFor returns the incarnation (node identity) that this node will use in the cluster that the
// sender of q is recovering. It returns 0 if this node reserved none.
func (js *joinedState) incarnationFor(q *RecoverRequest) transport.Incarnation {
	if js.metadata.IsDurable() {
		return 0 // a node with a data directory chooses its incarnation later
	}
	// Look up the reservation by the sender, because this node may have attempted its own recovery
	// before it yielded to the sender.
	return js.cfg.Process.recovery.reservedFor(q.NextIncarnation)
}

// nextIncarnation returns the incarnation that this node will use after its own pending recovery, or 0 if
// none is pending.
func (js *joinedState) nextIncarnation() transport.Incarnation {
	if next := js.recoveryPlan.Load(); next != nil {
		return next.Identity.Incarnation
	}
	return 0
}
