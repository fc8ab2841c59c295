package group

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/clock"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/memory"
	"github.com/inelpandzic/imdgo/internal/store"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// fullMachine is a durable state machine whose entries fill their share of the memory budget.
type fullMachine struct {
	*testing.T
	*stateMachine
	keys            int
	nextSeq         uint64 // sequence number of the next operation
	overBudgetCount int    // how often the accounted memory exceeded the budget
}

func newFullMachine(t *testing.T) *fullMachine {
	const entries, logShare = 2 << 20, 256 << 10
	r := newIdleReplica(t, memory.Budget{Entries: entries, Log: logShare}, clock.Default())
	r.term.Store(1)
	r.disk = &diskStorage{replica: r}
	m := &fullMachine{T: t, stateMachine: r.fsm, nextSeq: 1}
	for m.group.State.Account().Used < entries-2*store.Cost(4, 1000) {
		m.apply(m.set(m.keys))
		m.keys++
	}
	return m
}

var target = command.Target{Name: "m"}

// set returns a batch that writes 1,000 bytes to each key.
func (m *fullMachine) set(keys ...int) command.Batch {
	p := command.Batch{Count: len(keys)}
	for _, key := range keys {
		p.Ops = command.AppendSet(p.Ops, command.Set, 1, target, fmt.Sprint(key), command.TTL{}, make([]byte, 1000),
			nil)
	}
	return p
}

// apply applies an entry with one batch, and checks the memory usage against the budget.
func (m *fullMachine) apply(p command.Batch) {
	index := m.group.State.Index() + 1
	p.First = m.nextSeq
	m.nextSeq += uint64(p.Count)
	p.FirstPending, p.Origin, p.Base = p.First, 1, 1
	d := command.Decisions{Limit: command.Budget{Member: "n", Bytes: m.group.Budget().Entries}}
	m.Apply(&raft.Log{
		Index: index,
		Term:  1,
		Data:  command.AppendBatch(command.AppendLogEntry(nil, int64(index), 0, &d, 1), &p),
	})
	m.mu.Lock()
	defer m.mu.Unlock()
	if b := m.usageLocked(); b.Accounted > b.Budget {
		m.overBudgetCount++
	}
}

// Entries are overwritten repeatedly while a snapshot is written to disk, in two cases after a Clear. The
// old values that the snapshot retains must never exceed the memory budget. On a slow disk, writes wait so
// that the snapshot can finish. It is aborted if the disk writes only 32 KiB/s, or if the map was cleared
// and the disk is slow.
func TestSnapshotRetainsValuesWithinBudget(t *testing.T) {
	testtier.Long(t)
	for name, test := range map[string]struct {
		rate         int // disk speed in bytes per second
		clear        bool
		wantComplete bool // otherwise the snapshot is aborted
	}{
		"fast":               {1 << 30, false, true},
		"as fast as writes":  {32 << 20, false, true},
		"slow":               {256 << 10, false, true},
		"almost stuck":       {32 << 10, false, false},
		"cleared, fast":      {1 << 30, true, true},
		"cleared, very slow": {256 << 10, true, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := newFullMachine(t)
				s, err := m.Snapshot()
				if err != nil {
					t.Fatal(err)
				}
				defer s.Release()
				done, start, before := make(chan error, 1), time.Now(), m.group.State.Index()
				go func() {
					_, err := s.(*diskSnapshot).view.WriteTo(writerFunc(func(p []byte) (int, error) {
						time.Sleep(time.Duration(len(p)) * time.Second / time.Duration(test.rate))
						return len(p), nil
					}))
					done <- err
				}()
				if test.clear {
					m.apply(command.Batch{Count: 1, Ops: command.AppendClear(nil, 1, target)})
				}
				random := rand.New(rand.NewPCG(1, 0))
				for len(done) == 0 {
					m.apply(m.set(random.Perm(m.keys)[:30]...))
					time.Sleep(time.Millisecond)
				}
				if err := <-done; test.wantComplete != (err == nil) || err != nil &&
					!errors.Is(err, errSnapshotOverBudget) {
					t.Errorf("snapshot ended after %v with unexpected result %v", time.Since(start), err)
				}
				if m.overBudgetCount > 0 {
					t.Errorf("the accounted memory exceeded the budget after %d of %d entries", m.overBudgetCount,
						m.group.State.Index()-before)
				}
				t.Logf("the snapshot took %v, and %d entries were applied during it", time.Since(start),
					m.group.State.Index()-before)
			})
		})
	}
}

// The placement table promises a higher limit that never arrives, for example because a replica of the
// lending group is stuck.
func TestEvictionsResumeIfTheLimitDoesNotRise(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, requests := memory.NewBudget(1<<20, false), 0
		b.Entries, b.PinnedLimit, b.CanGrow = 1000, 1000, true
		g := NewMetadata(MetadataConfig{
			Budget: b, RequestMemory: func() { requests++ }, Log: hclog.NewNullLogger(),
			Source: clock.Default(),
		})
		g.Clock.Start(int64(time.Hour))
		defer g.Clock.Reset()
		write := func() {
			t.Helper()
			index, now := g.State.Index()+1, g.Clock.Now()
			d := command.Decisions{Limit: g.Budget().Restrict(command.Budget{Bytes: b.Capacity}),
				Defer: g.Deferral()}
			set := command.AppendSet(nil, command.Set, 1000, command.Target{Name: "m"}, "k", command.TTL{},
				make([]byte, 5000), nil)

			batch := command.Batch{Origin: index, FirstPending: 1, First: 1, Base: now, Count: 1, Ops: set}
			entry := command.AppendBatch(command.AppendLogEntry(nil, now, 0, &d, 1), &batch)
			if err := g.State.Apply(index, entry); err != nil {
				t.Fatal(err)
			}
		}
		want := func(when string, want command.Deferral, wantRequests int) {
			t.Helper()
			if got := g.Deferral(); got != want || requests != wantRequests {
				t.Errorf("%s: deferral %b after %d requests, want %b after %d", when, got, requests, want, wantRequests)
			}
		}
		write()
		want("at first", command.DeferRejection|command.DeferEviction, 1)
		time.Sleep(2 * maxEvictionDelay)
		write()
		want("without progress", command.DeferRejection, 2)

		b.Entries, b.CanGrow = 2000, false
		g.SetBudget(b)
		want("before the last limit is logged", command.DeferRejection, 2)
		write()
		want("at the last limit", 0, 3)
	})
}
