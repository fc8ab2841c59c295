package membership

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/wait"
)

// following is a node in a cluster. It gets the state, the time and a vote from the leader. Without
// a leader, it finds out whether the cluster has a future.
type following struct {
	*core
	forming  *forming // gathers the next cluster if this node goes on without the missing voters
	detector *detector

	lost       atomic.Pointer[LostQuorum] // nil: the cluster can have a leader
	recovering atomic.Bool                // Run must end with ErrRecover
	caughtUp   atomic.Bool                // this node has no vote, and has caught up
	lasting    atomic.Bool                // the cluster has all of its voters, and this node is none of them
	next       atomic.Pointer[Next]       // the cluster with which this node is about to go on; nil: none

	// Only the goroutine of Run uses these fields.
	quorumLost time.Time // when this node found that its voters can elect no leader; zero if they may
	compared   time.Time // when this node last compared its settings with those of the leader
	searched   time.Time // see findSelf
	withoutDir string    // the members that the last warning about data directories has named
}

// settle sees that this node gets its state, the time, and a vote when it has caught up. It
// returns the time until the next look.
func (f *following) settle(ctx context.Context, leader string, incarnation transport.Incarnation) time.Duration {
	if !f.peers.awaitState(ctx, f.home, leader) {
		return spread(2 * discoverPause)
	}
	clockKnown := f.awaitClock(ctx, f.watched, leader, incarnation)
	if clockKnown {
		f.dropLater()
	}
	suffrage, ok := f.home.Suffrage()
	if !ok {
		return rolePause // the log entry that adds this node is on its way
	}
	if suffrage == raft.Voter {
		f.caughtUp.Store(false) // if it is demoted for its silence, it has to catch up again
	}
	if clockKnown && suffrage == raft.Voter && time.Since(f.compared) < comparePause {
		return wait.Beat(settledPause)
	}
	status, err := StatusResponse{IsLeader: true}, error(nil)
	if !f.home.IsLeader() {
		status, err = call(ctx, f.peers, leader, methodStatus, StatusRequest{})
	}
	if !clockKnown || err != nil || !status.IsLeader {
		return rolePause
	}
	f.compared = time.Now()
	f.compareDurability()
	if suffrage == raft.Voter || f.requestVote(ctx, leader, status.CommitIndex) {
		return wait.Beat(settledPause)
	}
	return rolePause
}

// requestVote asks the leader for a vote when this node has caught up. It returns true if the
// cluster has all of its voters, so this node has its lasting role without a vote.
func (f *following) requestVote(ctx context.Context, leader string, commit uint64) (lasting bool) {
	f.findSelf(ctx)
	caughtUp := f.catchUp(ctx, commit)
	f.caughtUp.Store(caughtUp)
	if !caughtUp {
		return false // a vote must stand for a complete log
	}
	r, err := call(ctx, f.peers, leader, methodPromote, PromoteRequest{})
	if err == nil && !r.Granted {
		f.cfg.Log.Debug("this node gets no vote yet", "reason", r.Reason)
	}
	f.lasting.Store(err == nil && r.VotersFull)
	return r.VotersFull
}

// findSelf looks for this node behind the names of the members, if the name server did not know the
// node when it started. The name server may use another name than the node, so the node asks.
//
// The schedule that requires this: three pods move while the name server's answers are old. One of
// them founds a cluster with a job that has got a former address. The job ends. If the other two
// pods still counted as unlisted, the first one would never have the company to go on.
func (f *following) findSelf(ctx context.Context) {
	if f.listed.Load() || !f.list.standsForSeveral() {
		return
	}
	addrs, p := f.cfg.Seeds.Addresses(ctx, lookUpUnlisted), pollResult{}
	if f.searched = cmp.Or(f.searched, time.Now()); time.Since(f.searched) >= lookUpUnlisted {
		f.searched, p = time.Now(), f.peers.poll(ctx, addrs)
	}
	f.listed.Store(f.list.isListed(addrs, p))
}

var errNotPromoted = errors.New("this node has no vote yet")

// CheckRole returns nil if this node has its lasting role, so that a rolling update may stop the next
// node. It is either a non-voter that no silent voter needs as a successor, or a voter. A node that
// has just become a voter also waits until the voter that it replaces has been demoted.
func (m *Member) CheckRole(ctx context.Context) error {
	suffrage, member := m.home.Suffrage()
	voter := member && suffrage == raft.Voter
	leader, known := m.home.Leader()
	switch {
	case voter && !m.rolePending.Load():
		return nil
	case !member || !voter && !m.following.lasting.Load():
		return errNotPromoted
	case !known:
		return errors.New("the leader is unknown")
	}
	_, err := callGranted(ctx, m.peers, leader.Addr, methodRole, RoleRequest{})
	m.rolePending.Store(err != nil)
	return err
}

// catchUp reports whether the log reaches, within maxVoterLag, the entry that the leader had
// committed when it was asked. Then the node is no further behind than that. This is one round of
// section 4.2.1 in Ongaro's thesis (Consensus: Bridging Theory and Practice, 2014).
//
// To have that entry at once would be too much to ask. The schedule: the leader commits an entry
// every 2 ms with a near voter, and this node is 10 ms away. Each of two requests in flight brings
// the entries of the meantime. So this log is always a few entries behind the leader's last
// answer, and the node would get no vote as long as anybody writes.
func (f *following) catchUp(ctx context.Context, commit uint64) bool {
	for began := time.Now(); ; wait.Pause(ctx, maxVoterLag/100) {
		if f.home.Progress().Last >= commit {
			return true
		}
		if ctx.Err() != nil || time.Since(began) > maxVoterLag {
			return false
		}
	}
}

// compareDurability warns, once, if some members have a data directory and others have none. A node
// may have been restarted without its directory by mistake.
func (f *following) compareDurability() {
	without := strings.Join(f.Roster.Table().WithoutDataDir(), " ")
	if without != "" && without != f.withoutDir {
		f.cfg.Log.Warn("some nodes have no data directory, and others have one: set WithDataDir on all nodes or on "+
			"none, or the cache can lose entries when all nodes stop", "event", "data_dir_mismatch",
			"nodes_without_data_dir", without)
	}
	f.withoutDir = without
}

// nextFor returns the incarnation in which this node takes part in the recovery of the sender. 0: none.
func (f *following) nextFor(q *RecoverRequest) transport.Incarnation {
	if f.home.IsDurable() {
		return 0 // a node with a data directory chooses its incarnation later
	}
	// This node may have tried to recover as well, and has yielded to the sender.
	return f.cfg.Process.recovery.expected(q.NextIncarnation)
}

// nextIncarnation returns the incarnation in which this node is about to recover. 0: none.
func (f *following) nextIncarnation() transport.Incarnation {
	if next := f.next.Load(); next != nil {
		return next.Identity.Incarnation
	}
	return 0
}
