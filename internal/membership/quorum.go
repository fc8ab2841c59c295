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
	"github.com/inelpandzic/imdgo/internal/membership/quorum"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
)

const (
	// maxElection is how long a cluster may be without a leader before this node draws conclusions
	// from the silence of the others. An election takes up to 3 s.
	maxElection = 2500 * time.Millisecond
	// maxRecovery is how long this node waits for members that may know a newer configuration,
	// before it gives up its cluster, see hasSilent.
	maxRecovery = 30 * time.Second
)

// LostQuorum describes a cluster that can have no leader, because too many voters are missing.
type LostQuorum struct {
	Since   time.Time // when this node noticed it
	Voters  int       // the number of all voters
	Missing []Missing
}

// Missing is a voter that does not answer.
type Missing struct {
	ID      string
	Since   time.Time // when the voter was last heard
	Problem string
}

// IDs returns the server IDs of the missing voters.
func (l *LostQuorum) IDs() (ids []string) {
	for _, v := range l.Missing {
		ids = append(ids, v.ID)
	}
	return ids
}

// String says which voters are missing, and what to do.
func (l *LostQuorum) String() string {
	missing := make([]string, len(l.Missing))
	for i, v := range l.Missing {
		missing[i] = fmt.Sprintf("%s since %s (%s)", v.ID, v.Since.Format(time.TimeOnly), v.Problem)
	}
	return fmt.Sprintf("the cluster has lost its quorum: %d of %d voters are missing: %s; "+
		"start them if they have ended; only if their machines are gone for good, or to keep the entries of this "+
		"node, call Recover on this node first",
		len(l.Missing), l.Voters, strings.Join(missing, ", "))
}

// LostQuorum returns which voters are missing if there can be no leader without them, else nil.
func (m *Member) LostQuorum() *LostQuorum {
	lost := m.following.lost.Load()
	if lost == nil {
		return nil
	}
	if _, hasLeader := m.home.Leader(); hasLeader { // Run may still be waiting for a poll
		return nil
	}
	return lost
}

// noticeLostQuorum records, from this node's own view, whether too many voters are missing. It logs
// that once.
func (f *following) noticeLostQuorum() {
	l := &LostQuorum{Since: time.Now()}
	for _, row := range f.Roster.Table().Rows {
		if !row.Votes() {
			continue
		}
		l.Voters++
		if row.Error != "" {
			l.Missing = append(l.Missing, Missing{row.NodeID, row.LastSeen, row.Error})
		}
	}
	former := f.lost.Load()
	if l.Voters-len(l.Missing) >= quorum.Majority(l.Voters) {
		f.lost.Store(nil)
		return
	}
	if former != nil {
		l.Since = former.Since
	}
	if f.lost.Store(l); former == nil {
		if f.cfg.Changed != nil {
			f.cfg.Changed()
		}
		f.cfg.Log.Error(l.String(), "event", "quorum_lost")
	}
}

// quorumRegained is called while there is a leader.
func (f *following) quorumRegained() {
	if former := f.lost.Swap(nil); former != nil {
		f.cfg.Log.Info("the cluster has a leader again", "event", "quorum_restored", "duration",
			time.Since(former.Since))
	}
}

// checkQuorum asks the other nodes if the cluster has had no leader for some time.
func (f *following) checkQuorum(ctx context.Context) error {
	if time.Since(f.leaderless) < health.Interval {
		return nil
	}
	f.findSelf(ctx)
	addrs := f.list.everyAddress(ctx)
	p := f.peers.poll(ctx, addrs)
	f.Roster.Alone(func(addr string) (transport.Incarnation, health.MemberInfo, error) {
		r, answered := p.responses[addr]
		if !answered {
			return 0, health.MemberInfo{}, cmp.Or(p.errors[addr], health.ErrSilent)
		}
		if r.HasNewerData {
			return 0, health.MemberInfo{}, errBarred
		}
		s := health.MemberInfo{
			Release:  r.Release,
			Protocol: r.Protocol,
			Zone:     r.Zone,
			Durable:  r.Durable,
			Budget:   r.Budget,
		}
		return r.Incarnation, s, nil
	})
	if time.Since(f.leaderless) < maxElection {
		return nil
	}
	f.noticeLostQuorum()
	f.peers.pollFound(ctx, p, f.cfg.Process.recovery.pledged())
	if f.wasReplaced(p) && !f.hasLeader(p) {
		return ErrReplaced
	}
	for _, r := range p.responses {
		// Only a leader knows. The log entry that names this node may still be on its way to other
		// nodes.
		if r.Cluster == f.home.Cluster() && r.IsLeader && !r.KnowsSender {
			return errs.ErrRemoved
		}
	}
	voters := p.newestVoters(f.home)
	p.gone = f.goneVoters(ctx, p, true)
	if p.count(voters, f.home.Identity).Judge(true, false) != quorum.GoOn {
		p.gone = f.goneVoters(ctx, p, false)
	}
	lost := p.count(voters, f.home.Identity)
	// the time stays if an answer is lost later: no former incarnation returns
	if p.quorumLost(voters, f.home.Identity) && f.quorumLost.IsZero() {
		f.quorumLost = time.Now()
	}
	r, elsewhere := p.withLeader(f.home.Cluster())
	waited := !p.hasSilent(addrs, f.home.Identity) || !f.quorumLost.IsZero() &&
		time.Since(f.quorumLost) > maxRecovery
	verdict := lost.Judge(waited, f.cfg.KeepOld)
	suffrage, _ := f.home.Suffrage()
	switch {
	case verdict == quorum.Wait:
	case elsewhere && strings.HasSuffix(r.Leader, f.cfg.Process.recovery.pledged().to.String()):
		return ErrReplaced // its members have not heard yet which cluster it has replaced
	case elsewhere || !f.home.HasState() || verdict == quorum.GiveUp || f.hasYounger(p):
		f.cfg.Process.abandoned.Store(uint64(f.home.Cluster()))
		return &lossError{fmt.Sprintf("the cluster %v has lost its quorum: %d of the %d voters %v have restarted "+
			"without their data",
			f.home.Cluster(), p.crashed(voters, f.home.Identity), lost.All, voters)}
	case verdict == quorum.GoOnOld || !p.isKnownToSurvivor(voters, f.home):
		return f.goOn(ctx, p, recoverUnclean)
	case suffrage == raft.Voter:
		return f.goOn(ctx, p, recoverClean)
	default: // the voters that are left have all acknowledged writes, and one of them goes on
	}
	if elsewhere {
		f.peers.warnOf("split_brain", "%s belongs to another cluster, %v, and this node to %v, which has no leader",
			r.Name, r.Cluster, f.home.Cluster())
	}
	return nil
}

// hasYounger reports whether a member of a younger cluster answers that may go on. That cluster
// could only begin because this node's cluster had lost its majority, so it has newer entries.
//
// The schedule that requires this: a founds a cluster with b, and is cut off. b gives it up, and
// founds another one with c, which takes writes. The network heals, and c crashes. a and b both
// have a cluster that has lost half of its voters.
func (f *following) hasYounger(p pollResult) bool {
	own := f.home.Cluster()
	for _, r := range p.responses {
		isYounger := r.Cluster > own && r.Cluster.IsProvisional() == own.IsProvisional()
		if !isYounger || len(r.Voters) == 0 || slices.Contains(f.cfg.Process.Replaced(), r.Cluster) {
			continue
		}
		if p.count(r.Voters, f.home.Identity).Judge(true, r.UncleanRecovery) != quorum.GiveUp {
			return true
		}
	}
	return false
}

// lossError ends an incarnation whose entries the cluster loses.
type lossError struct{ reason string }

func (e *lossError) Error() string { return e.reason }

// LosesEntries reports whether the end of an incarnation means that the cluster has lost entries.
func LosesEntries(reason error) bool { return errors.As(reason, new(*lossError)) }

// goneVoters returns the voters that count as lost because of their silence. They have been silent
// for as long as a dead member stays. With some of them, too many voters are lost for a leader.
//
// othersSuffice: the other voters have all acknowledged writes, so nothing is lost if they go on.
// Then silence is enough, because the silent voters cannot go on as well: with a long list, they
// would need company, see gather, and with a short one, no voter beyond the list can go on without
// the listed ones. Otherwise nobody may drop entries because of a voter that can return: it has no
// data directory, and the list does not have it. With a short list, the silent voters could be the
// majority behind a cut. So their machines must refuse connections, or another process must have
// their address. This also holds for a listed voter while a long list is being changed, because
// both halves can have company then: a and b have the list a, b, c, and c and d have b, c, d.
//
// A listed voter is also gone if its name leads to a process with another name. Empty nodes judge
// in the same way, and found a cluster. The schedule: a job has taken the long name of a pod, and
// ends together with a second voter. The pod returns under a short form of the name.
//
// The schedules that require the rest: two of three pods are replaced by others with new addresses.
// The third one would wait for ever. Or: a list has one name, another node with a vote ends, and
// nobody would start it again. Or: a name is taken from the list, its node ends, and a second one
// restarts before the leader has taken the vote of the first one. Or: one of three nodes has left,
// and the machine of another one dies. The third one would wait for it, also when the first one is
// back.
func (f *following) goneVoters(ctx context.Context, p pollResult, othersSuffice bool) map[string]bool {
	gone := make(map[string]bool)
	if f.cfg.DeadTimeout == 0 || f.home.IsDurable() && !othersSuffice {
		return gone
	}
	rows, listed := f.Roster.Table().Rows, f.cfg.Seeds.Known()
	isChanging := slices.ContainsFunc(rows, func(row health.Row) bool {
		return row.Votes() && !slices.Contains(listed, row.Address)
	})
	for _, row := range rows {
		switch {
		case !row.Votes() || row.Error == "" || row.Silent <= f.cfg.DeadTimeout:
		case slices.Contains(listed, row.Address):
			gone[row.NodeID] = errors.Is(p.errors[row.Address], rpc.ErrMoved) || othersSuffice &&
				(!f.list.hasShortList() && !f.list.standsForSeveral() && (!isChanging || p.refused(row.Address)) ||
					f.isReplaced(ctx, row))
		default:
			gone[row.NodeID] = othersSuffice || !f.list.hasShortList() || p.refused(row.Address) ||
				f.isReplaced(ctx, row)
		}
	}
	return gone
}

// isReplaced reports whether another process has the address of a member.
func (f *following) isReplaced(ctx context.Context, row health.Row) bool {
	_, incarnation, err := transport.SplitAddress(raft.ServerAddress(row.NodeID))
	now, failed := f.peers.identify(ctx, row.Address)
	return err == nil && failed == nil && now != incarnation
}
