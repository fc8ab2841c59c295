package group

import (
	"context"
	"errors"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/clock"
	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
	"github.com/inelpandzic/imdgo/internal/telemetry/metrics"
	"github.com/inelpandzic/imdgo/snapshot"
)

// stateMachine is the group's state as Raft sees it, during one incarnation. It implements
// raft.FSM and raft.ConfigurationStore.
type stateMachine struct {
	fsmConfig
	broken bool        // an entry could not be applied; only Raft's FSM goroutine uses it
	fail   func(error) // see [Replica.guard]

	mu   sync.Mutex // guards the fields below; held while an entry is applied, so that a view is taken between two
	at   stateMeta
	sent *sentView // the view that is being sent; nil: none

	incoming *incoming   // the state that is being received, or waits to be restored; nil: none
	dropped  atomic.Bool // the state was dropped to make room for one that is being received; set with mu held
	tooOld   bool        // the last state that a leader has sent ended before this node's log

	asked   atomic.Pointer[answer] // of the leader that was asked; nil: none was
	current atomic.Bool            // a newer stamp has been applied since, or this node leads

	levels   levels
	arrival  arrival
	complete atomic.Uint64 // the last entry of the state machine that has been applied as a whole

	budgetLowered atomic.Bool // the files may exceed the budget, see [Replica.fitFiles]
}

// fsmConfig configures a stateMachine.
type fsmConfig struct {
	state        *fsm.Machine
	clock        *clock.Clock
	log          logStore
	store        snapshotStore
	durable      bool              // the state is written to disk
	sharesClock  bool              // the clock is that of the home group
	ctx          context.Context   // of the replica
	term         func() uint64     // Raft's term
	show         func(uint64)      // called before readers can see the effects of the entry at an index
	failed       func(error)       // called once if an entry cannot be applied
	restored     func()            // called when a received state has replaced the old one
	reconfigured func()            // called when a configuration is committed
	trim         func()            // see [Replica.trim]
	expectLevel  func(uint8) error // see [Group.expectLevel]
	budget       func() Budget
	maxState     func() int64 // the size of the largest state that may arrive
	measure      *metrics.Node
	logger       hclog.Logger
}

// stateMeta is the position of the state in the log, with the configuration at that point.
type stateMeta struct {
	protocol.LogPosition
	configuration      raft.Configuration
	configurationIndex uint64
}

// end returns the position of the last log entry, or of the state if that is later.
func (m *stateMachine) end() protocol.LogPosition {
	var entry raft.Log
	if index, err := m.log.LastIndex(); err != nil || index == 0 || index < m.at.Index {
		return m.at.LogPosition
	} else if m.log.GetLog(index, &entry) != nil {
		return protocol.LogPosition{Term: math.MaxUint64} // the entry cannot be read: no state may replace the log
	}
	return protocol.LogPosition{Index: entry.Index, Term: entry.Term}
}

// applied returns the last entry that has been applied. Raft's own entries do not count.
func (m *stateMachine) applied() protocol.LogPosition {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.at.LogPosition
}

// clockKnown reports whether the applied entries say what the time is now.
func (m *stateMachine) clockKnown() bool {
	return m.current.Load() || m.sharesClock && m.clock.Known()
}

// answer is what a leader had committed when this node asked it.
type answer struct {
	protocol.LogPosition
	at time.Duration // by the clock's source
}

// maxAnswerAge is how long an answer counts. If a node is cut off right after the answer, it would
// take the log of the meantime for new.
const maxAnswerAge = 10 * time.Second

func (m *stateMachine) isOld(a *answer) bool { return m.clock.Source.Elapsed()-a.at > maxAnswerAge }

// leaderCommitted records what a leader had committed when this node asked it. The first answer in
// a term is as true as a later one, and is passed sooner.
func (m *stateMachine) leaderCommitted(term, index uint64) {
	if asked := m.asked.Load(); asked == nil || asked.Term != term || m.isOld(asked) {
		m.asked.Store(&answer{protocol.LogPosition{Term: term, Index: index}, m.clock.Source.Elapsed()})
	}
}

// view returns the state at one point between two entries, for a follower.
func (m *stateMachine) view() (snapshot.View, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.dropped.Load() {
		return nil, errNoState
	}
	c, err := m.state.View()
	if err != nil {
		return nil, err
	}
	m.log.Pin(m.at.Index)
	m.sent = &sentView{View: c, fsm: m, at: m.at}
	return m.sent, nil
}

// sentView is a view of the state with its position in the log. While it is open, the log keeps
// the entries after that position.
type sentView struct {
	*fsm.View
	fsm *stateMachine
	at  stateMeta
}

// Meta implements snapshot.View.
func (v *sentView) Meta() (index, term uint64, configuration raft.Configuration, configurationIndex uint64) {
	return v.at.Index, v.at.Term, v.at.configuration.Clone(), v.at.configurationIndex
}

// Abort implements snapshot.View. It releases the retained values at once: the goroutine that sends
// the view may be stuck in a connection for long.
func (v *sentView) Abort(err error) {
	v.View.Abort(err)
	v.end()
}

// Close implements snapshot.View.
func (v *sentView) Close() {
	v.View.Close()
	v.end()
}

func (v *sentView) end() {
	v.fsm.mu.Lock()
	defer v.fsm.mu.Unlock()
	if v.fsm.sent == v {
		v.fsm.endTransfer()
	}
}

// endTransfer records that no state is being sent any more. The caller holds mu.
func (m *stateMachine) endTransfer() {
	if m.sent != nil {
		m.sent = nil
		m.log.Unpin()
	}
}

// openView returns the view that is being sent, or nil.
func (m *stateMachine) openView() *sentView {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.sent
}

// retainedBytes returns the size of the old values that the transfer of a view retains.
func (m *stateMachine) retainedBytes() int64 {
	if v := m.openView(); v != nil {
		return v.RetainedBytes()
	}
	return 0
}

// errOldState is the error of a state that ends before this node's log.
var errOldState = errors.New("the state that arrives ends before this node's log")

// errNoState is the error of everything that needs the state while the node has none.
var errNoState = errors.New("this node has dropped its state for one that it is about to receive")
