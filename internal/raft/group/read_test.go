package group

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/memory"
	"github.com/inelpandzic/imdgo/internal/transport"
)

// hookSource is a clock source that calls a hook the next time it is read.
type hookSource struct {
	manualSource
	hook func()
}

func (s *hookSource) Elapsed() time.Duration {
	if hook := s.hook; hook != nil {
		s.hook = nil
		hook()
	}
	return s.elapsed
}

// A reader finds a lease. Before it reads the clock, the lease is renewed and its previous expiry passes.
// The lease was held throughout, so the read must return it.
func TestReadFindsAnEntryThatIsRenewedDuringTheRead(t *testing.T) {
	source := new(hookSource)
	g := NewMetadata(MetadataConfig{
		Budget: memory.NewBudget(1<<30, false), Log: hclog.NewNullLogger(),
		Source: source,
	})
	renew := func(index uint64, timestamp time.Duration) {
		ttl := command.TTL{Nanoseconds: int64(time.Minute), Explicit: true}
		set := command.AppendSet(nil, command.Set, 1000, command.Target{Name: "m"}, "lease", ttl, []byte("v"), nil)
		batch := command.Batch{Origin: 7, FirstPending: index, First: index, Base: int64(timestamp), Count: 1, Ops: set}
		if err := g.State.Apply(index, encodeEntry(&batch, int64(timestamp))); err != nil {
			t.Fatal(err)
		}
	}
	g.Clock.Start(int64(time.Hour))
	renew(1, time.Hour)
	source.hook = func() {
		renew(2, time.Hour+59*time.Second)
		source.elapsed = 61 * time.Second
	}
	e, err := g.Read(t.Context(), g.State.Table("m"), ReadOptions{}, "lease", func() (int64, error) { return 0, nil })
	if want := time.Hour + 119*time.Second; err != nil || time.Duration(e.Expiry) != want {
		t.Errorf("the read returned %+v, %v; want expiry %v", e, err, want)
	}
}

// compactingLog holds only no-op entries, starting at first. A lookup of an earlier entry simulates a
// command that was just applied and compacted.
type compactingLog struct {
	raft.LogStore
	first       uint64
	lastApplied uint64
}

func (l *compactingLog) GetLog(index uint64, entry *raft.Log) error {
	if index < l.first {
		l.lastApplied = l.first - 1
		return raft.ErrLogNotFound
	}
	*entry = raft.Log{Index: index, Type: raft.LogNoop}
	return nil
}

// A linearizable read must wait for a command that is applied and compacted during the search.
func TestReadIndexIncludesConcurrentlyCompactedCommands(t *testing.T) {
	log := &compactingLog{first: 8, lastApplied: 3}
	newest := raft.Log{Index: 10, Type: raft.LogNoop}
	if got := lastCommand(log, newest, func() uint64 { return log.lastApplied }); got != 7 {
		t.Errorf("the read waits for entry %d, want 7", got)
	}
}

// Until a new leader has committed an entry, its commit index may omit writes that the previous leader acknowledged.
func TestReadIndexRequiresCommitInCurrentTerm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, r, _ := startReplica(t, noopMembership{})
		if err := r.Bootstrap(NewServers([]transport.NodeID{r.ID()}, nil)); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		results := make(chan error, 1)
		observer := raft.NewObserver(nil, false, func(o *raft.Observation) bool { // Raft waits until this returns
			if o.Data == raft.Leader {
				_, err := r.ReadIndex(t.Context())
				results <- err
			}
			return false
		})
		r.raft.RegisterObserver(observer)
		defer r.raft.DeregisterObserver(observer)
		if err := r.StepDown(t.Context()); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		if len(results) == 0 {
			t.Fatal("the node was not elected again")
		}
		if err := <-results; !errors.Is(err, errNotConfirmed) {
			t.Errorf("before the first commit: got %v, want %v", err, errNotConfirmed)
		}
		if _, err := r.ReadIndex(t.Context()); err != nil {
			t.Errorf("after the first commit: %v", err)
		}
	})
}
