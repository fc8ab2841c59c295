package group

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
	"github.com/inelpandzic/imdgo/internal/memory"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/snapshot"
)

// buildState returns the state of a machine that has applied only p, with the given timestamp.
func buildState(t *testing.T, p command.Batch, timestamp int64) *fsm.Builder {
	t.Helper()
	m, b := fsm.New(nil), fsm.NewBuilder()
	if err := m.Apply(1, encodeEntry(&p, timestamp)); err != nil {
		t.Fatal(err)
	}
	view, err := m.View()
	if err != nil {
		t.Fatal(err)
	}
	defer view.Close()
	if _, err := view.WriteTo(snapshot.NewDecoder(b.Record)); err != nil {
		t.Fatal(err)
	}
	return b
}

// frozenSource is a clock source that does not advance.
type frozenSource struct{}

func (frozenSource) Now() time.Time         { return time.Time{} }
func (frozenSource) Elapsed() time.Duration { return time.Minute }

// recordingLeader is a local leader that records the submitted batches.
type recordingLeader struct {
	forward.Origin
	batches chan command.Batch
}

func (recordingLeader) OriginID() uint64                 { return 7 }
func (recordingLeader) Leads(transport.Incarnation) bool { return true }
func (r recordingLeader) Submit(batch command.Batch, _ func(command.Rejection)) {
	r.batches <- batch
}

// A joining node writes an entry with a TTL, and receives a snapshot that contains the entry before it
// applies the batch. The node has not applied any timestamp yet, and entries with an expiry are invisible
// while the time is unknown.
func TestOwnWriteInSnapshotIsReadable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const timestamp = int64(time.Hour)
		g := NewMetadata(MetadataConfig{
			Timeout: time.Minute,
			Budget:  memory.NewBudget(1<<30, false),
			Log:     hclog.NewNullLogger(),
			Source:  frozenSource{},
		})
		g.Clock.RaiseFloor(timestamp - 1) // from an earlier snapshot
		r, err := g.openReplica(new(Identity), "")
		if err != nil {
			t.Fatal(err)
		}
		g.replica.Store(r)
		leader := recordingLeader{batches: make(chan command.Batch, 1)}
		sender := forward.NewSender(g.Writes, func() (forward.Leader, bool) {
			return forward.Leader{Origin: leader}, true
		}, nil)
		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		running.Go(func() { sender.Run(ctx) })
		running.Go(func() {
			defer cancel()
			_, err := g.Writes.Do(ctx, 10, func(dst []byte, timeout uint64) []byte {
				ttl := command.TTL{Nanoseconds: int64(time.Minute), Explicit: true}
				return command.AppendSet(dst, command.Set, timeout, command.Target{Name: "m"}, "k", ttl, []byte("v"),
					nil)
			})
			if err != nil {
				t.Error(err)
			}
			if _, v := g.State.Table("m").Lookup(0, "k"); v == nil || v.Expiry() == 0 ||
				g.Clock.Passed(v.Expiry()) {
				t.Error("the caller cannot read its own write")
			}
		})
		batch := <-leader.batches
		batch.Origin = g.Origin
		g.State.Adopt(buildState(t, batch, timestamp))
		r.fsm.finishRestore()
		running.Wait()
	})
}
