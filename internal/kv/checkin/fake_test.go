package checkin

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/inelpandzic/imdgo/forward"
	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/wait"
)

// A fakeNode is a [Node] and a [Queue] that applies operations to a state machine of its own.
type fakeNode struct {
	t     *testing.T
	state *fsm.Machine
	start time.Time // when the cluster time was 0

	mu       sync.Mutex // guards the fields below
	index    uint64
	cluster  uint64
	changes  uint64
	dropped  uint64
	outage   uint64
	delay    time.Duration // between the submission of an operation and its timestamp
	oldestAt time.Time     // when the oldest pending invalidation was made; zero if there is none

	hasOutsider   bool
	goneOutsiders uint64
}

// run calls test in virtual time, with a running client that has checked in.
func run(t *testing.T, test func(*testing.T, *fakeNode, *Client)) {
	synctest.Test(t, func(t *testing.T) {
		n := &fakeNode{t: t, state: fsm.New(nil), start: time.Now().Add(-time.Hour), cluster: 1}
		c := NewClient(t.Context(), n, n, hclog.NewNullLogger())
		go c.Run(func() {})
		synctest.Wait()
		test(t, n, c)
	})
}

// advance lets the client run for d.
func advance(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

// locked calls f with the mutex held.
func (n *fakeNode) locked(f func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	f()
}

// read returns one of the fields of n.
func read[T any](n *fakeNode, field *T) (v T) {
	n.locked(func() { v = *field })
	return v
}

func (n *fakeNode) Do(ctx context.Context, _ int, encode forward.Encode) (forward.Outcome, error) {
	op := encode(nil, 60_000)
	if delay := read(n, &n.delay); delay > 0 {
		select {
		case <-time.After(delay):
		case <-ctx.Done():
			return forward.Outcome{}, errs.ErrUnknownOutcome
		}
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.index++
	now, _ := n.Time()
	batch := command.Batch{Origin: 1, FirstPending: n.index, First: n.index, Base: now, Count: 1, Ops: op}
	entry := command.AppendBatch(command.AppendLogEntry(nil, now, 0, nil, 1), &batch)
	if err := n.state.Apply(n.index, entry); err != nil {
		n.t.Error(err)
	}
	return forward.Outcome{Code: command.Applied}, nil
}

func (n *fakeNode) Coverage() *fsm.Coverage  { return n.state.Coverage() }
func (n *fakeNode) Process() command.Process { return command.Process{Member: "a", Origin: 1} }
func (n *fakeNode) Cluster() uint64          { return read(n, &n.cluster) }
func (n *fakeNode) ClusterChanges() uint64   { return read(n, &n.changes) }
func (n *fakeNode) Time() (int64, bool)      { return int64(time.Since(n.start)), true }
func (n *fakeNode) Outage() uint64           { return read(n, &n.outage) }
func (n *fakeNode) Dropped() uint64          { return read(n, &n.dropped) }

func (n *fakeNode) CheckOutsiders() bool        { return read(n, &n.hasOutsider) }
func (n *fakeNode) GoneOutsiders(bool) uint64   { return read(n, &n.goneOutsiders) }
func (n *fakeNode) ReportsOutsider(string) bool { return read(n, &n.hasOutsider) }

func (n *fakeNode) IsPredecessor(command.Process) bool   { return false }
func (n *fakeNode) PrepareCheckIn(context.Context) error { return nil }
func (n *fakeNode) StartServing(command.Process)         {}

func (n *fakeNode) AwaitChange(ctx context.Context, d time.Duration) { wait.Sleep(ctx, d) }

func (n *fakeNode) Pending() (int, time.Duration) {
	if at := read(n, &n.oldestAt); !at.IsZero() {
		return 1, time.Since(at)
	}
	return 0, 0
}

// wantAge checks how long ago a cluster time was.
func (n *fakeNode) wantAge(t int64, want time.Duration) {
	n.t.Helper()
	if got := time.Since(n.start) - time.Duration(t); got != want {
		n.t.Errorf("the evidence is %v old, want %v", got, want)
	}
}
