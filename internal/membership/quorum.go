package membership

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/membership/health"
	"github.com/inelpandzic/imdgo/internal/membership/lifecycle"
	"github.com/inelpandzic/imdgo/internal/membership/quorum"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
)

const (
	// electionGracePeriod is how long a cluster may be leaderless before this node treats unresponsive
	// voters as missing. An election takes up to 3 s.
	electionGracePeriod = 2500 * time.Millisecond
	// recoveryTimeout is how long this node waits for members that may know a newer configuration before it
	// abandons its cluster. See hasUnresponsive.
	recoveryTimeout = 30 * time.Second
)

// LostQuorum describes a cluster that cannot elect a leader because too many voters are missing.
type LostQuorum struct {
	Since   time.Time // when this node noticed the loss
	Voters  int       // total number of voters
	Missing []MissingVoter
}

// MissingVoter describes an unresponsive voter.
type MissingVoter struct {
	ID      string
	Since   time.Time // time of the last contact
	Problem string    // why the voter is considered missing
}

// IDs returns the server IDs of the missing voters.
func (l *LostQuorum) IDs() (ids []string) {
	for _, v := range l.Missing {
		ids = append(ids, v.ID)
	}
	return ids
}

// String lists the missing voters and advises the operator.
func (l *LostQuorum) String() string {
	missing := make([]string, len(l.Missing))
	for i, v := range l.Missing {
		missing[i] = fmt.Sprintf("%s since %s (%s)", v.ID, v.Since.Format(time.TimeOnly), v.Problem)
	}
	return fmt.Sprintf("the cluster has lost its quorum: %d of %d voters are missing: %s. Restart them. "+
		"If they cannot be restarted, or to keep this node's data, call Recover on this node first",
		len(l.Missing), l.Voters, strings.Join(missing, ", "))
}

// LostQuorum describes the missing voters if the cluster cannot elect a leader without them. Otherwise it
// returns nil.
func (m *Member) LostQuorum() *LostQuorum {
	lost := m.joinedState.lostQuorum.Load()
	if lost == nil {
		return nil
	}
	if _, hasLeader := m.metadata.Leader(); hasLeader { // lostQuorum is stale until Run finishes its poll
		return nil
	}
	return lost
}

// updateLostQuorum records whether too many voters are missing from this node's point of view. It logs each
// loss once.
func (js *joinedState) updateLostQuorum() {
	l := &LostQuorum{Since: time.Now()}
	for _, row := range js.Health.Table().Rows {
		if !row.IsVoter() {
			continue
		}
		l.Voters++
		if row.Error != "" {
			l.Missing = append(l.Missing, MissingVoter{row.NodeID, row.LastSeen, row.Error})
		}
	}
	previous := js.lostQuorum.Load()
	if l.Voters-len(l.Missing) >= quorum.Majority(l.Voters) {
		js.lostQuorum.Store(nil)
		return
	}
	if previous != nil {
		l.Since = previous.Since
	}
	if js.lostQuorum.Store(l); previous == nil {
		if js.cfg.Changed != nil {
			js.cfg.Changed()
		}
		js.cfg.Log.Error("the cluster has lost its quorum", "event", "quorum_lost", "voters", l.Voters,
			"missing", l.IDs(), "detail", l.String())
	}
}

// clearLostQuorum records that the cluster has a leader.
func (js *joinedState) clearLostQuorum() {
	if previous := js.lostQuorum.Swap(nil); previous != nil {
		js.cfg.Log.Info("quorum restored", "event", "quorum_restored", "duration",
			time.Since(previous.Since))
	}
}

// checkQuorum polls the other nodes once the cluster has been leaderless for a while, and decides whether
// to wait, recover or abandon the cluster.
func (js *joinedState) checkQuorum(ctx context.Context) error {
	js.findSelf(ctx)
	addrs := js.seeds.allAddresses(ctx)
	p := js.peers.poll(ctx, addrs)
	js.Health.UpdateLeaderless(func(addr string) (transport.Incarnation, health.MemberInfo, error) {
		r, responded := p.responses[addr]
		if !responded {
			return 0, health.MemberInfo{}, cmp.Or(p.errors[addr], health.ErrUnresponsive)
		}
		if r.HasNewerReleaseData {
			return 0, health.MemberInfo{}, errNewerRelease
		}
		s := health.MemberInfo{
			Release:  r.ReleaseVersion,
			Protocol: r.Protocol,
			Zone:     r.Zone,
			Durable:  r.Durable,
			Budget:   r.Budget,
		}
		return r.Incarnation, s, nil
	})
	if time.Since(js.status().LeaderlessSince) < electionGracePeriod {
		return nil
	}
	js.updateLostQuorum()
	js.peers.pollAdditional(ctx, p, js.cfg.Process.recovery.currentPromise())
	if js.wasReplaced(p) && !js.hasLeader(p) {
		return lifecycle.ErrReplaced
	}
	for _, r := range p.responses {
		// Only the leader knows for sure that this node is not a member. The log entry that adds this node
		// may not have reached the followers yet.
		if r.Cluster == js.metadata.Cluster() && r.IsLeader && !r.KnowsSender {
			return errs.ErrRemoved
		}
	}
	voters := p.newestVoters(js.metadata)
	p.presumedLost = js.lostVoters(ctx, p, true)
	if p.countVoters(voters, js.metadata.Identity).Decide(true, false) != quorum.Recover {
		p.presumedLost = js.lostVoters(ctx, p, false)
	}
	voterCounts := p.countVoters(voters, js.metadata.Identity)
	// Once set, quorumLostAt stays set even if a later poll gets fewer responses, because a voter that has
	// restarted never returns as its previous incarnation.
	if p.quorumLost(voters, js.metadata.Identity) && js.quorumLostAt.IsZero() {
		js.quorumLostAt = time.Now()
	}
	r, otherHasLeader := p.otherClusterWithLeader(js.metadata.Cluster())
	doneWaiting := !p.hasUnresponsive(addrs, js.metadata.Identity) || !js.quorumLostAt.IsZero() &&
		time.Since(js.quorumLostAt) > recoveryTimeout
	decision := voterCounts.Decide(doneWaiting, js.cfg.UncleanRecovery)
	suffrage, _ := js.metadata.Suffrage()
	switch {
	case decision == quorum.Wait:
	case otherHasLeader && strings.HasSuffix(r.Leader, js.cfg.Process.recovery.currentPromise().to.String()):
		return lifecycle.ErrReplaced // the node that this one agreed to recover with now leads the new cluster
	case otherHasLeader || !js.metadata.HasState() || decision == quorum.Abandon || js.hasYoungerCluster(p):
		js.cfg.Process.abandonedCluster.Store(uint64(js.metadata.Cluster()))
		return lifecycle.LossError(fmt.Sprintf("cluster %v has lost its quorum: %d of the %d voters %v restarted "+
			"without their data",
			js.metadata.Cluster(), p.countCrashed(voters, js.metadata.Identity), voterCounts.All, voters))
	case decision == quorum.RecoverUnclean || !p.isKnownToSurvivor(voters, js.metadata):
		return js.tryRecover(ctx, p, recoverUnclean)
	case suffrage == raft.Voter:
		return js.tryRecover(ctx, p, recoverClean)
	default: // the surviving voters hold all acknowledged writes, and one of them recovers
	}
	if otherHasLeader {
		js.peers.observeLeaderless("split_brain",
			"%s belongs to another cluster, %v, but this node belongs to %v, which has no leader",
			r.Name, r.Cluster, js.metadata.Cluster())
	}
	return nil
}

// hasYoungerCluster reports whether a member of a younger cluster responds, and that cluster can continue.
// Such a cluster can only have started after this node's cluster lost its majority, so its data is more
// recent.
//
// Scenario: A bootstraps a cluster with B, and is isolated by a network partition. B abandons that cluster
// and bootstraps another with C, which accepts writes. The partition heals, and C crashes. Now A and B each
// belong to a cluster that has lost half of its voters, and only B should recover.
func (js *joinedState) hasYoungerCluster(p pollResult) bool {
	own := js.metadata.Cluster()
	for _, r := range p.responses {
		isYounger := r.Cluster > own && r.Cluster.IsProvisional() == own.IsProvisional()
		if !isYounger || len(r.Voters) == 0 || slices.Contains(js.cfg.Process.Replaced(), r.Cluster) {
			continue
		}
		if p.countVoters(r.Voters, js.metadata.Identity).Decide(true, r.UncleanRecovery) != quorum.Abandon {
			return true
		}
	}
	return false
}

// lostVoters returns the voters that are presumed lost, which requires that they have been unresponsive for
// longer than DeadTimeout. The survivors can then recover, instead of waiting for a leader forever.
//
// recoveryIsLossless means that the responsive voters hold all acknowledged writes. The timeout is then
// sufficient, because the unresponsive voters cannot recover a second cluster: with three or more static
// seeds they would need a quorum of the seeds (see collectRecoveryQuorum), and with fewer, only a seed can
// recover on its own.
//
// Otherwise, recovery may discard the survivors' data, so a voter is presumed lost only if it cannot
// return: it has no data directory and is not a seed. With fewer than three static seeds, the unresponsive
// voters could be a majority behind a network partition, so a voter is presumed lost only if its host
// refuses connections or another process has taken over its address.
//
// While a list of three or more static seeds is changing, a seed too is presumed lost only if its host
// refuses connections or its address was taken over, because both halves of the cluster can then have a
// quorum of their own seeds. For example, A and B list the seeds A, B, C, while C and D list B, C, D.
//
// A seed is also presumed lost if its address reaches a process that advertises a different address. Nodes
// that have not joined a cluster do the same when they bootstrap. Scenario: the seed is a batch job that
// advertises its pod's fully qualified name. It exits together with a second voter, and the pod returns
// advertising a short form of that name.
//
// Without lostVoters, the survivors would wait forever in these scenarios:
//   - Two of three pods are replaced by pods with new addresses.
//   - There is one seed, and another voter exits and is never restarted.
//   - Seed A is removed from the list and exits. Voter B restarts before A is demoted.
//   - A leaves, and then B's host dies. C keeps waiting, even after A returns.
func (js *joinedState) lostVoters(ctx context.Context, p pollResult, recoveryIsLossless bool) map[string]bool {
	lost := make(map[string]bool)
	if js.cfg.DeadTimeout == 0 || js.metadata.IsDurable() && !recoveryIsLossless {
		return lost
	}
	rows, seeds := js.Health.Table().Rows, js.cfg.Seeds.Known()
	seedsChanging := slices.ContainsFunc(rows, func(row health.Row) bool {
		return row.IsVoter() && !slices.Contains(seeds, row.Address)
	})
	for _, row := range rows {
		switch {
		case !row.IsVoter() || row.Error == "" || row.Silence <= js.cfg.DeadTimeout:
		case slices.Contains(seeds, row.Address):
			lost[row.NodeID] = errors.Is(p.errors[row.Address], rpc.ErrMoved) || recoveryIsLossless &&
				(!js.seeds.hasFewSeeds() && !js.seeds.isDynamic() && (!seedsChanging || p.connRefused(row.Address)) ||
					js.isAddressTaken(ctx, row))
		default:
			lost[row.NodeID] = recoveryIsLossless || !js.seeds.hasFewSeeds() || p.connRefused(row.Address) ||
				js.isAddressTaken(ctx, row)
		}
	}
	return lost
}

// isAddressTaken reports whether another process took over a member's address.
func (js *joinedState) isAddressTaken(ctx context.Context, row health.Row) bool {
	_, incarnation, err := transport.SplitAddress(raft.ServerAddress(row.NodeID))
	current, identifyErr := js.peers.identify(ctx, row.Address)
	return err == nil && identifyErr == nil && current != incarnation
}
