// Package group is this node's part in one Raft group. It is the only package that holds a
// raft.Raft.
//
// A [Group] lasts as long as the process. It has the state, the clock, and the operations that
// callers wait for. A [Replica] is the group's Raft node during one incarnation of the process. If
// the cluster removes the node, the replica ends, and the group gets another one. Callers go on
// waiting meanwhile.
package group

import (
	"context"
	"math"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/forward"
	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/clock"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/raft/datadir"
	"github.com/inelpandzic/imdgo/internal/raft/proposer"
	"github.com/inelpandzic/imdgo/internal/raft/raftrpc"
	"github.com/inelpandzic/imdgo/internal/telemetry/metrics"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
	"github.com/inelpandzic/imdgo/internal/wait"
)

// shutdownTimeout bounds each wait for goroutines at the end of a replica.
const shutdownTimeout = 5 * time.Second

// Config describes a group.
type Config struct {
	// Number identifies the group among the groups of the process. Group 0 is the home group. All
	// others do without Raft's heartbeats, see idleTimeout.
	Number uint16
	// Admit decides about a Raft message of another cluster, or for a node without a cluster.
	Admit func(cluster transport.ClusterID, sender transport.Incarnation) bool
	// Knows reports whether a server that is not in the configuration of a replica belongs to the
	// cluster. If mayAsk is false, it must not wait for other nodes. Nil: every server does.
	Knows func(ctx context.Context, sender raft.ServerID, mayAsk bool) bool
	// Dir is the data directory. Nil: everything is in memory.
	Dir    *datadir.Dir
	Source clock.Source
	// Home is the home group, whose clock all further groups use. Nil: this is the home group.
	Home *Group
	// Leader returns the leader of a further group, false if none is known.
	Leader func() (forward.Leader, bool)
	// Contact returns the last time at which this node had a reachable leader of a partition group,
	// or the zero time if it has no evidence of one.
	Contact func() time.Time
	// Refused is called when a leader has refused operations. May be nil.
	Refused func(forward.Leader)
	// MayAnswer reports whether this node may tell callers that a further group has applied their
	// operations.
	MayAnswer func() bool
	// QuorumLost is [forward.Queue.QuorumLost]. Partition groups use that of the metadata group.
	QuorumLost func() bool
	// Timeout bounds a call whose context has no deadline.
	Timeout time.Duration
	Budget  Budget
	// MaxState returns the size of the largest state that this node may receive at this moment, in
	// bytes. Nil: it is the whole of Budget.
	MaxState func() int64
	// RequestMemory wakes the metadata leader to reconsider the limits, because an operation was
	// deferred. It must not block. May be nil.
	RequestMemory func()
	// OtherLogs returns the size of the logs with which a further group shares the log's part of
	// the budget. Nil: there are none.
	OtherLogs func() int64
	// Fail is called if this node's replica cannot go on, see [Group.Failure]. If that is the home
	// group, the node must stop.
	Fail func(error)
	// Panicked stops the node after a panic.
	Panicked func(error)
	Measure  *metrics.Node
	Log      hclog.Logger
}

// Group is this node's part in one Raft group, through all incarnations of the process.
type Group struct {
	// State is the replicated state.
	State *fsm.Machine
	// Clock is the group's time.
	Clock *clock.Clock
	// Writes has the operations that callers on this node wait for.
	Writes *forward.Queue
	// Origin identifies the operations of this process, in all of its groups and incarnations.
	//
	// The sequences of operations begin at 1 in every process. The schedule that requires an origin
	// per process: a process sends the sequences 1 to 9 and is killed. Its successor has a data
	// directory, so it has the same incarnation. It sends 1, another write. The replicas still have
	// the result of the first 1, and would return it without applying the write. Or the leader
	// still has the batch of the former process, and its results would go to the callers of the new
	// one. To go on with higher sequences would not help: nobody knows the highest one that was
	// sent.
	Origin uint64
	// Disk measures the writes to the log on disk.
	Disk metrics.Stopwatch

	cfg     Config
	sender  *forward.Sender
	budget  atomic.Pointer[Budget]
	replica atomic.Pointer[Replica] // nil between two incarnations, and at the end
	ending  atomic.Pointer[Replica] // the replica between Detach and End
	seen    atomic.Pointer[seen]    // nil: nothing yet
	local   *localGroups            // shared with the other groups of the process
	contact contact
	// requested is the index of the last log entry for which RequestMemory was called.
	requested atomic.Uint64
	further   // not used by the home group
}

// New returns a group without a replica.
func New(cfg Config) *Group {
	if cfg.Measure == nil {
		cfg.Measure = new(metrics.Node)
	}
	g := &Group{cfg: cfg, contact: contact{start: time.Now()}}
	if cfg.Home == nil {
		g.Clock = clock.New(cfg.Source)
		g.Clock.Fail = cfg.Panicked
		g.Clock.WentBack = func() { g.State.ResyncWatchers() }
		g.cfg.Leader = g.KnownLeader
		g.Origin = uint64(transport.NewIncarnation())
		g.local = newLocalGroups()
	} else {
		g.Clock, g.Origin = cfg.Home.Clock, cfg.Home.Origin
		g.answers = forward.NewAnswers()
		g.local = cfg.Home.local
	}
	g.State = fsm.New(g.applied)
	g.State.ExpiryLag = &cfg.Measure.ExpiryLag
	g.SetBudget(cfg.Budget)
	g.Writes = forward.NewQueue(g.Clock, cfg.Timeout, g.maxEntry)
	g.Writes.Measure, g.Writes.Fail = cfg.Measure, cfg.Panicked
	g.Writes.QuorumLost = cfg.QuorumLost
	g.sender = forward.NewSender(g.Writes, g.cfg.Leader)
	g.sender.Refused = cfg.Refused
	if cfg.Home != nil {
		g.Writes.Saw, g.Writes.QuorumLost = g.Saw, cfg.Home.cfg.QuorumLost
	}
	g.local.add(g)
	return g
}

// Run sends operations to the leader until ctx ends.
func (g *Group) Run(ctx context.Context) { g.sender.Run(ctx) }

// Number returns the number of the group.
func (g *Group) Number() uint16 { return g.cfg.Number }

// Replica returns the replica of the present incarnation, nil if there is none.
func (g *Group) Replica() *Replica { return g.replica.Load() }

// takeReplica removes the replica from the group, and returns it.
func (g *Group) takeReplica() *Replica {
	g.UpdateContact()
	return g.replica.Swap(nil)
}

// Detach makes the group have no replica, and makes a send that hangs return. End must follow.
func (g *Group) Detach() {
	g.ending.Store(g.takeReplica())
	g.sender.LeaderChanged()
}

// End ends the replica, if there is one. The operations that callers wait for stay.
func (g *Group) End() {
	r := g.takeReplica()
	if r == nil {
		r = g.ending.Swap(nil)
	}
	if r != nil {
		r.end(func() {}, false)
	}
}

// Reset empties the state, and forgets the time.
func (g *Group) Reset() {
	g.State.Reset()
	if g.cfg.Home == nil {
		g.Clock.Reset()
	}
}

// applied takes the results of operations from the state machine.
func (g *Group) applied(origin, first uint64, results []command.Result, stamp int64) {
	if g.cfg.Home != nil {
		g.appliedPart(origin, first, results, stamp)
	} else if origin == g.Origin {
		g.Writes.Applied(first, results, stamp)
	}
}

// restored is called when a state that this node received has replaced its own. The state may
// contain operations of this node, whose results the state machine has not reported.
func (g *Group) restored() {
	r := g.Replica()
	if r == nil {
		return
	}
	if r.IsHome() && (!r.IsDurable() || r.fsm.clockKnown()) {
		g.Clock.RaiseFloor(g.State.Clock())
	}
	g.Writes.Restored(g.State.Clock(), func(first uint64, count int) ([]command.Result, bool) {
		return g.State.Answered(g.Origin, first, count)
	})
}

// LeaderChanged makes the operations of callers go to another leader, if there is one.
func (g *Group) LeaderChanged() { g.sender.LeaderChanged() }

// KnownLeader returns the leader that this node's replica knows, if the leader takes operations.
func (g *Group) KnownLeader() (forward.Leader, bool) {
	r := g.Replica()
	if r == nil {
		return forward.Leader{}, false
	}
	leader, ok := r.Leader()
	return leader, ok && (!r.Leads(leader.Incarnation) || r.proposer.Leads())
}

// Replica is the Raft node of a group during one incarnation of the process.
type Replica struct {
	*Identity
	group *Group
	hub   *rpc.Hub
	path  string // of the directory with the log and the snapshots; "": they are in memory
	storage
	compaction compaction
	raft       *raft.Raft
	rpc        *raftrpc.Transport
	raftLog    *mutedLogger
	fsm        *stateMachine
	proposer   *proposer.Proposer
	membership atomic.Pointer[Membership] // nil until Run
	unanswered

	gate     logGate
	attempts transferAttempts
	stalls   stallDetector // only watchStalls uses it

	started atomic.Bool           // Raft's goroutines run
	failure atomic.Pointer[error] // see Failure
	elections
	space        diskSpace
	nudged       atomic.Pointer[time.Time] // see Feed
	disconnected chan struct{}             // closed when no other node can reach this replica any more

	ctx    context.Context
	cancel context.CancelFunc
	tasks  panics.Group
}

// elections says whether this node has a part in elections.
type elections struct {
	mayVote     atomic.Bool               // see MayVote
	noVoteUntil atomic.Pointer[time.Time] // see SuspendVotes
}

// Membership is the part of the node that decides who belongs to the cluster. A replica calls it.
type Membership interface {
	// LeaderChanged is called when the leader may have changed.
	LeaderChanged()
	// RefusedOlder is called when this node has refused its vote to a candidate with an older log.
	RefusedOlder()
	// BeginLeadership is called on a new leader before its first batch. It returns false if the
	// leadership has ended meanwhile.
	BeginLeadership(context.Context) bool
	// FirstVersion returns a lower bound for the versions of a new cluster, 0 if there are
	// versions.
	FirstVersion() uint64
	// Lead runs while this node leads. It must return when the context ends.
	Lead(context.Context)
	// ReportReads tells the leader which entries were read on this node.
	ReportReads(ctx context.Context, reads []byte)
}

// compaction is the state of the task that trims the log.
type compaction struct {
	full     chan struct{} // has a token when the log has exceeded its limit
	running  atomic.Bool   // the task runs
	forState atomic.Bool   // a follower waits for the state, and the log is to be trimmed so that Raft sends it
	awaited  atomic.Int64  // the bytes for which a batch waits
	reserved atomic.Int64  // the size of the latest batch
}

// end stops everything and waits for it. The proposer stops first: if Raft shuts down after it has
// committed an entry and before it has applied it, the proposer never gets an answer. Then the
// transport is closed, because Raft's Shutdown waits for its messages. stopped is called when Raft
// has ended, before the log is closed. If keepLog is set, the caller closes the log.
func (r *Replica) end(stopped func(), keepLog bool) {
	defer r.shutDown(stopped, keepLog) // also after a panic: nothing else would stop Raft
	r.cancel()
	r.hub.Handle(r.group.cfg.Number, forward.Kind, nil)
	if !r.IsHome() && r.IsLeader() { // the proposer may wait for a majority, and Raft's timers are a minute
		ctx, stop := context.WithTimeout(context.Background(), shutdownTimeout)
		_ = r.StepDown(ctx) // the limit of the next wait remains
		stop()
	}
	wait.AtMost(shutdownTimeout, r.tasks.Wait)
}

func (r *Replica) shutDown(stopped func(), keepLog bool) {
	r.raftLog.mute()
	_ = r.rpc.Close() // which returns no error
	wait.AtMost(shutdownTimeout, r.unanswered.end)
	close(r.disconnected)
	wait.AtMost(shutdownTimeout, func() {
		if err := r.raft.Shutdown().Error(); err != nil {
			r.group.cfg.Log.Warn("shutting down Raft", "event", "close_failed", "error", err)
		}
		stopped()
		if keepLog {
			return
		}
		if err := r.log.Close(); err != nil {
			r.group.cfg.Log.Warn("closing the log", "event", "close_failed", "error", err)
		}
	})
}

// fail records why this replica cannot go on.
func (r *Replica) fail(reason error) {
	r.failure.CompareAndSwap(nil, &reason)
	r.group.cfg.Fail(reason)
}

// Failure returns the reason why this replica cannot go on, nil if it can.
func (r *Replica) Failure() error {
	if reason := r.failure.Load(); reason != nil {
		return *reason
	}
	return nil
}

// Context ends when the replica does.
func (r *Replica) Context() context.Context { return r.ctx }

// State returns the group's replicated state.
func (r *Replica) State() *fsm.Machine { return r.group.State }

// Clock returns the group's clock.
func (r *Replica) Clock() *clock.Clock { return r.group.Clock }

// IsDurable reports whether the node has a data directory.
func (r *Replica) IsDurable() bool { return r.disk != nil }

// currentTerm returns Raft's current term.
func (r *Replica) currentTerm() uint64 { return r.stable.term.Load() }

// Leader returns the leader that this node knows.
func (r *Replica) Leader() (forward.Leader, bool) {
	address, _ := r.raft.LeaderWithID()
	if address == "" || r.rpc.Superseded() {
		return forward.Leader{}, false
	}
	addr, incarnation, err := transport.SplitAddress(address)
	if err != nil {
		return forward.Leader{}, false // no imdgo node has such an address
	}
	return forward.Leader{Addr: addr, Incarnation: incarnation, Origin: r}, true
}

// Budget returns this node's memory budget for the group.
func (r *Replica) Budget() Budget { return r.group.Budget() }

// Number returns the number of the group.
func (r *Replica) Number() uint16 { return r.group.cfg.Number }

// IsHome reports whether this is the home group, which holds the membership.
func (r *Replica) IsHome() bool { return r.Number() == 0 }

// IsFollower reports whether Raft neither leads nor stands for election here.
func (r *Replica) IsFollower() bool { return r.raft.State() == raft.Follower }

// IsLeader reports whether Raft considers this node the leader, and no successor has contacted it.
func (r *Replica) IsLeader() bool { return r.raft.State() == raft.Leader && !r.rpc.Superseded() }

// follows reports whether another node leads.
func (r *Replica) follows() bool {
	leader, ok := r.Leader()
	return ok && leader.Incarnation != r.Incarnation
}

// maxEntry returns the size at which the member with the smallest log trims it. No log entry may
// be larger, because every member has to store it.
func (g *Group) maxEntry() int64 {
	if g.cfg.Dir != nil {
		return math.MaxInt64 // the log is on disk
	}
	if g.cfg.Home != nil {
		return g.Budget().Largest
	}
	return min(g.Budget().LogLimit, logLimitFor(g.State.Share()))
}

// maxVictims returns the maximum size of the list of victims in a batch: an eighth of the share
// that the member with the smallest log has for it.
func (g *Group) maxVictims() int {
	share := min(g.Budget().Log/limitsPerShare, g.maxEntry()) * limitsPerShare
	return int(min(command.MaxVictims, max(share/8, 1)))
}

// MaxOperation returns the size in bytes of the largest operation that the cluster takes, all keys
// and values together. It follows from the smallest memory budget of all members.
func (g *Group) MaxOperation() int { return maxOperation(g.maxEntry()) }
