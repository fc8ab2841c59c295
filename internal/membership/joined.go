package membership

import (
	"cmp"
	"context"
	"sync/atomic"
	"time"

	"github.com/inelpandzic/imdgo/internal/membership/failover"
	"github.com/inelpandzic/imdgo/internal/membership/lifecycle"
	"github.com/inelpandzic/imdgo/internal/transport"
)

// selfLookupInterval is how often a node that has not found itself among the seeds resolves them again.
const selfLookupInterval = 5 * time.Second

// joinedState determines whether a leaderless cluster can still elect a leader, and recovers it if not.
type joinedState struct {
	*core
	detector *failover.Detector

	lostQuorum   atomic.Pointer[LostQuorum]   // nil while the cluster can elect a leader
	recovering   atomic.Bool                  // Run must return ErrRecover
	recoveryPlan atomic.Pointer[RecoveryPlan] // the cluster that a pending recovery will start, or nil

	// Only Member.Run accesses the remaining fields.
	quorumLostAt   time.Time // when this node found that no leader can be elected; otherwise zero
	lastSelfLookup time.Time // when findSelf last polled the seeds
	timers         discoveryTimers
}

// discoveryTimers holds the times of the observations that may void a promise.
type discoveryTimers struct {
	bootstrapper transport.Incarnation // the bootstrapper that the next two fields describe
	refusedSince time.Time             // since when the bootstrapper's address has refused connections
	silentSince  time.Time             // since when the bootstrapper has been unresponsive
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
	if js.status().IsSeed || !js.seeds.isDynamic() {
		return
	}
	addrs, p := js.cfg.Seeds.Addresses(ctx, selfLookupInterval), pollResult{}
	if js.lastSelfLookup = cmp.Or(js.lastSelfLookup, time.Now()); time.Since(js.lastSelfLookup) >= selfLookupInterval {
		js.lastSelfLookup, p = time.Now(), js.peers.poll(ctx, addrs)
	}
	if js.seeds.containsSelf(addrs, p) {
		js.machine.update((*lifecycle.Machine).MarkSeed)
	}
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
