// Package proposer is the leader's part in a write. Everything that changes the state goes through
// the [Proposer]: the operations of all nodes, expiry, eviction and the memory limit.
//
// One batch is in flight at a time. So the proposer knows the exact state that its next batch will
// meet. Operations that arrive meanwhile make up that next batch. One operation per log entry
// would reach a tenth of the rate.
package proposer

import (
	"context"
	"errors"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/clock"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/failpoint"
	"github.com/inelpandzic/imdgo/internal/raft/logstore"
	"github.com/inelpandzic/imdgo/internal/telemetry/metrics"
	"github.com/inelpandzic/imdgo/internal/wait"
)

const (
	// maxBatchBytes is the size from which on a batch takes no more operations.
	maxBatchBytes = 256 << 10
	// maxQueueBytes bounds the operations that wait for the proposer. Further ones are refused.
	maxQueueBytes = 64 << 20
	// maxBaseAhead is the maximum by which the base of operations may be ahead of the leader's
	// clock. The base comes from that clock, and results are kept for much longer.
	maxBaseAhead = int64(time.Minute)
	// raftTimeout is how long Raft may take to accept a batch.
	raftTimeout = time.Second
	// retryPause is the pause after a leadership could not begin, or Raft has refused a batch.
	retryPause = 10 * time.Millisecond
	// stampInterval is the time between two stamps while entries have deadlines and nobody writes.
	stampInterval = int64(time.Second)
	// minDuePause is the minimum time between two looks for entries that are due.
	minDuePause = 10 * time.Millisecond
	// workInterval is the time between two batches while replicas do a part of some work with each
	// batch.
	workInterval = 100 * time.Millisecond
	// idleAfter is how long the queue must be empty before followers are told of the last commit.
	// A lone writer usually returns sooner, and its next write tells them. The proposer yields
	// meanwhile, maxYields times at most: in an idle process a timer is late by a millisecond.
	idleAfter = 50 * time.Microsecond
	maxYields = 1000
	// furtherIdle is the same time in all groups but the home group.
	furtherIdle = time.Millisecond
)

// Config connects a Proposer with the rest of the node.
type Config struct {
	// Origin identifies the operations of this node.
	Origin uint64
	// Apply has Raft log an entry, and returns when this node has applied it.
	Apply func(entry []byte, timeout time.Duration) error
	// CatchUp returns when this node has applied everything that former leaders have logged, or
	// false if ctx ends before.
	CatchUp func(ctx context.Context) bool
	// Leads reports whether Raft takes this node for the leader.
	Leads func() bool
	// Opened is called when Submit begins to take operations.
	Opened func()
	// Begin is called before the first batch of a leadership, and sets the clock. It returns false
	// if the leadership has ended meanwhile.
	Begin func(context.Context) bool
	// State is the replicated state.
	State State
	Clock *clock.Clock
	// SharesClock says that the clock follows the stamps of another group.
	SharesClock bool
	// Partitions returns the number of partition replicas on this node. Their entries usually expire
	// together, so they share one pace. It is nil in the metadata group.
	Partitions func() int
	// Reserve waits until the log has room for so many bytes.
	Reserve func(ctx context.Context, bytes int)
	// MaxEffect returns the highest effect that the disk has space for in a batch of that size, and
	// Rejected is called after operations above it were rejected. Both may be nil.
	MaxEffect func(bytes int) command.Effect
	Rejected  func()
	// Deferral returns [command.Decisions.Defer] for the next batch. It is also called after each
	// batch, and must not block. May be nil.
	Deferral func() command.Deferral
	// FirstVersion returns a lower bound for the versions of a new cluster, 0 if there are
	// versions.
	FirstVersion func() uint64
	// Level returns the level of the next log entry, and whether the state has another one. Nil:
	// the first level.
	Level func() (level uint8, changes bool)
	// Gather waits for callers on this node that are about to return. It reports whether it
	// waited.
	Gather func() bool
	// MaxEntry returns the maximum size of a batch without its list of victims, MaxVictims the
	// maximum size of that list.
	MaxEntry   func() int64
	MaxVictims func() int
	// Wake receives a token when there is something to propose.
	Wake chan struct{}
	// CommitPending reports, once, that an entry is committed which this proposer did not propose.
	CommitPending func() bool
	// NotifyCommit tells the followers that everything applied on this node is committed.
	NotifyCommit func()
	Measure      *metrics.Node
	Log          hclog.Logger
}

// State is the part of the state machine that the proposer asks. See fsm.Machine.
type State interface {
	Budget() command.Budget
	Clock() int64
	Due(now int64) bool
	AddVictims(v *command.Victims, bytes int64)
	HasDeadlines() bool
	NextDue() (at int64, ok bool)
	RebuildingIndex() bool
	Shrinking() bool
}

// Proposer proposes batches while this node leads. It is safe for concurrent use.
type Proposer struct {
	cfg             Config
	timestampWanted atomic.Bool                    // a node may not know the time yet
	limit           atomic.Pointer[command.Budget] // to be logged

	mu      sync.Mutex // guards all below
	leading bool
	queue   []submission
	bytes   int // of the operations in queue
}

// New returns a proposer. It refuses all operations until Lead is called.
func New(cfg Config) *Proposer { return &Proposer{cfg: cfg} }

// Lead proposes batches until ctx ends, or until Raft does not take this node for the leader any
// more.
func (p *Proposer) Lead(ctx context.Context) {
	for ctx.Err() == nil && p.cfg.Leads() {
		p.leadOnce(ctx)
		wait.Pause(ctx, retryPause)
	}
}

// leadOnce waits until this node has applied everything that former leaders have logged. Only then
// may a stamp follow the applied clock. Operations that arrive meanwhile wait in the queue:
// their callers have waited for a leader already.
func (p *Proposer) leadOnce(ctx context.Context) {
	// A limit from an earlier leadership is out of date. A node that wanted to join then would
	// have the others evict entries for it now.
	p.limit.Store(nil)
	p.setLeading(true)
	defer p.setLeading(false)
	p.cfg.Opened()
	if !p.cfg.CatchUp(ctx) || !p.cfg.Begin(ctx) {
		return
	}
	failpoint.At("leadership begun", p.cfg.Clock.Source)
	l := leadership{Proposer: p, timer: time.NewTimer(time.Hour)}
	defer l.timer.Stop()
	for ctx.Err() == nil && l.step(ctx) {
	}
}

// leadership is the state of one leadership. Only the goroutine that runs Lead uses it.
type leadership struct {
	*Proposer
	timer      *time.Timer
	stamp      int64 // 0: none yet
	uninformed uninformed
	expiry     expiryPacer
	decided    command.Decisions // of the present batch
}

// uninformed says which nodes do not know yet that the last batch is committed.
type uninformed uint8

const (
	nobody    uninformed = iota
	followers            // they learn of it with the next append
	callers              // one of these followers has callers that wait for the batch
)

// step proposes a batch, or waits until there may be one. It returns false if the leadership has
// ended.
func (l *leadership) step(ctx context.Context) bool {
	if l.cfg.Gather() {
		runtime.Gosched() // so that the sender submits their operations
	}
	batch := l.next()
	changesLevel := false
	if l.cfg.Level != nil {
		l.decided.Level, changesLevel = l.cfg.Level()
		batch = refuseAbove(batch, l.decided.Level)
	}
	l.decide(batch)
	if len(batch) == 0 && !l.decided.Any() && !changesLevel && !l.needsTimestamp() {
		l.idle(ctx)
		return true
	}
	l.cfg.Reserve(ctx, size(batch)+l.decided.Size())
	// The disk may have become exhausted during Reserve.
	if effect := l.cfg.maxEffect(size(batch)); effect < command.Growing && len(batch) > 0 {
		if batch = l.rejectAbove(batch, effect); len(batch) == 0 {
			return true
		}
		l.decide(batch)
	}
	l.stamp = l.cfg.stamp()
	entry, began := encode(batch, l.stamp, l.cfg.Clock.Source.Now().UnixNano(), &l.decided), time.Now()
	why, err := l.propose(entry)
	if err == nil && len(batch) > 0 {
		l.cfg.Measure.Operations.Add(count(batch))
		l.cfg.Measure.Bytes.Add(len(entry))
		l.cfg.Measure.Commits.Add(time.Since(began), 1)
	}
	if err != nil {
		l.cfg.Log.Debug("proposing a batch", "parts", len(batch), "error", err)
		refuseAll(batch, why)
		if errors.Is(err, raft.ErrNotLeader) || why == command.Lost {
			return false
		}
		// The reason lasts for a while: a full disk, or a transfer of the leadership. The decisions
		// of this batch are due again at once.
		wait.Pause(ctx, retryPause)
		return true
	}
	if l.expiry.granted {
		l.expiry.backOff(began, l.cfg.expiryGroups())
	}
	l.uninformed = followers
	for _, s := range batch {
		if s.part.Origin != l.cfg.Origin && !l.cfg.SharesClock { // else the leader answers their callers
			l.uninformed = callers
		}
	}
	return true
}

func (c *Config) maxEffect(bytes int) command.Effect {
	if c.MaxEffect == nil {
		return command.Growing
	}
	return c.MaxEffect(bytes)
}

// expiryGroups returns the number of groups that share the pace of expiry.
func (c *Config) expiryGroups() int {
	if c.Partitions == nil {
		return 1
	}
	return max(c.Partitions(), 1)
}

// stamp returns the time of the next batch. If the clock follows another group, it stays as it is.
func (c *Config) stamp() int64 {
	if !c.SharesClock {
		return c.Clock.Stamp(c.State.Clock())
	}
	return max(c.State.Clock(), c.Clock.Now(), 1)
}

// decide adds the leader's own decisions to a batch: a new memory limit, the entries that have
// expired, and the entries that may be evicted for the batch.
func (l *leadership) decide(batch []submission) {
	d := &l.decided
	d.Limit = l.nextLimit()
	if l.cfg.Deferral != nil {
		d.Defer = l.cfg.Deferral() // after the limit, so that it is at least as recent
	}
	d.FirstVersion = l.cfg.FirstVersion()
	d.Expire = l.expiry.allow(batch, l.cfg.State.Due(l.cfg.Clock.Now()))
	d.Victims.Reset()
	d.Victims.MaxBytes = l.cfg.MaxVictims()
	l.cfg.State.AddVictims(&d.Victims, int64(size(batch)))
}

// needsTimestamp reports whether a batch is due although nobody writes: at the beginning of a
// leadership, and when a node has joined, so that every node learns the time; once per
// stampInterval while an entry has a deadline; and while replicas do some work with each batch.
// The last two recur without end, so they count as [command.Neutral].
func (l *leadership) needsTimestamp() bool {
	since := l.cfg.Clock.Now() - l.stamp
	if l.stamp == 0 || l.timestampWanted.Swap(false) {
		return true
	}
	return (since >= stampInterval && !l.cfg.SharesClock && l.cfg.State.HasDeadlines() ||
		since >= int64(workInterval) && l.cfg.State.RebuildingIndex()) && l.cfg.maxEffect(0) >= command.Neutral
}

// propose has Raft log a batch, and waits until this node has applied it.
func (l *leadership) propose(entry []byte) (command.Rejection, error) {
	failpoint.At("batch encoded", l.cfg.Clock.Source)
	err := l.cfg.Apply(entry, raftTimeout)
	failpoint.At("batch committed", l.cfg.Clock.Source)
	switch {
	case err == nil:
		return 0, nil
	case errors.Is(err, raft.ErrNotLeader), errors.Is(err, raft.ErrEnqueueTimeout),
		errors.Is(err, raft.ErrLeadershipTransferInProgress), errors.Is(err, logstore.ErrNotStored):
		return command.NotLeader, err
	default: // ErrLeadershipLost and others, after which the batch may be in the log
		return command.Lost, err
	}
}

// idle waits until there may be something to propose. If the queue stays empty, it first tells the
// followers of the last commit. They would otherwise learn of it with the next append.
func (l *leadership) idle(ctx context.Context) {
	if l.cfg.CommitPending() {
		l.uninformed = max(l.uninformed, followers)
	}
	if l.uninformed == followers && !l.staysIdle(ctx) {
		return
	}
	if l.uninformed != nobody {
		l.uninformed = nobody
		l.cfg.NotifyCommit()
	}
	switch {
	case l.expiry.delayed:
		l.sleep(ctx, time.Until(l.expiry.next))
	case l.cfg.State.RebuildingIndex() || l.cfg.State.Shrinking():
		l.sleep(ctx, workInterval)
	default:
		l.sleep(ctx, l.untilDue())
	}
}

// untilDue returns how long there is nothing to propose if nobody writes: until an entry expires,
// or a stamp is due. The timer and the cluster's clock may run apart if the machine is suspended,
// or in a test. So the proposer looks at the clock at least once per stampInterval.
func (l *leadership) untilDue() time.Duration {
	due, ok := l.cfg.State.NextDue()
	if !ok {
		return time.Hour
	}
	now := l.cfg.Clock.Now()
	looked := now
	if !l.cfg.SharesClock && l.cfg.maxEffect(0) >= command.Neutral { // else no periodic stamp is due
		looked = min(l.stamp, now) // a stamp may be ahead of this clock
	}
	return max(time.Duration(min(due, looked+stampInterval)-now)+time.Millisecond, minDuePause)
}

// staysIdle reports whether nothing arrives for idleAfter.
func (l *leadership) staysIdle(ctx context.Context) bool {
	if l.cfg.SharesClock { // there may be many such groups, and all of them would yield
		return !l.sleep(ctx, furtherIdle) && ctx.Err() == nil
	}
	began := time.Now()
	for i := 0; i < maxYields && time.Since(began) < idleAfter; i++ {
		select {
		case <-l.cfg.Wake:
			return false
		default:
			runtime.Gosched()
		}
	}
	return ctx.Err() == nil
}

// sleep waits for something to propose, at most for d. It reports whether there may be something.
func (l *leadership) sleep(ctx context.Context, d time.Duration) (woken bool) {
	l.timer.Reset(d)
	select {
	case <-ctx.Done():
	case <-l.cfg.Wake:
		return true
	case <-l.timer.C:
	}
	return false
}
