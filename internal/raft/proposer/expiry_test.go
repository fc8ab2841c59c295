package proposer

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
)

// removalTime is how long a backlog takes to remove one entry.
const removalTime = 2 * time.Microsecond

// backlog is a state with expired entries. Every entry that is written expires immediately.
type backlog struct {
	expiredState
	partitions int
	expired    atomic.Int64
	busy       atomic.Int64 // nanoseconds spent removing entries
}

func (b *backlog) Due(int64) bool         { return b.expired.Load() > 0 }
func (b *backlog) NextDue() (int64, bool) { return 0, b.Due(0) }
func (*backlog) HasExpiringEntries() bool { return false }
func (*backlog) Rebuilding() bool         { return false }
func (*backlog) Shrinking() bool          { return false }

// lead runs a proposer until the test ends. applied is signaled for each batch with operations.
func (b *backlog) lead(t *testing.T, commitTime time.Duration) (p *Proposer, applied chan struct{}) {
	applied = make(chan struct{}, 1)
	n := &fakeNode{
		expiryGroups: b.partitions,
		maxEntrySize: 1, // no submissions are merged
		apply: func(entry []byte) error {
			e, err := command.ReadLogEntry(entry)
			removed := min(int64(e.Decisions.Expire), b.expired.Load())
			time.Sleep(commitTime + time.Duration(removed)*removalTime)
			b.expired.Add(-removed)
			b.busy.Add(removed * int64(removalTime))
			for part := new(command.Batch); e.Next(part); applied <- struct{}{} {
				b.expired.Add(int64(part.Count))
			}
			return err
		},
	}
	p = n.newProposer(b)
	ctx, cancel := context.WithCancel(t.Context())
	var leader sync.WaitGroup
	leader.Go(func() { p.leadOnce(ctx, n) })
	t.Cleanup(func() { cancel(); leader.Wait() })
	synctest.Wait()
	return p, applied
}

// Followers apply a batch after the leader, so they need as much time again to catch up.
func TestMassExpiryLeavesReplicasIdleAndFinishes(t *testing.T) {
	for name, c := range map[string]struct {
		partitions        int
		commitTime, limit time.Duration
	}{
		"fast commits":            {1, 100 * time.Microsecond, 250 * time.Millisecond},
		"one of eight partitions": {8, 100 * time.Microsecond, 1250 * time.Millisecond},
		"slow commits":            {1, 50 * time.Millisecond, 4500 * time.Millisecond},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b, start := &backlog{partitions: c.partitions}, time.Now()
				b.expired.Store(30_000)
				for b.lead(t, c.commitTime); b.Due(0); time.Sleep(time.Millisecond) {
					if time.Since(start) > c.limit {
						t.Fatalf("%d expired entries remain after %v, want 0", b.expired.Load(), c.limit)
					}
				}
				if busy := time.Duration(c.partitions) * time.Duration(b.busy.Load()); busy > time.Since(start)/2 {
					t.Errorf("replicas spent %v of %v removing entries, want at most half", busy, time.Since(start))
				}
			})
		})
	}
}

// Batches follow each other without a break, and each adds more entries than a quota removes.
func TestExpiryKeepsUpWithWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const batches, perBatch, initial = 150, 4096, 20_000
		var ops []byte
		for range perBatch {
			ops = command.AppendNoOp(ops)
		}
		b := new(backlog)
		b.expired.Store(initial)
		p, applied := b.lead(t, 100*time.Microsecond)
		for range batches {
			p.Submit(command.Batch{Origin: 1, FirstPending: 1, First: 1, Count: perBatch, Ops: ops},
				func(reason command.Rejection) { t.Errorf("unexpected rejection: %v", reason) })
		}
		for range batches {
			<-applied
			if b.expired.Load() > initial {
				t.Fatalf("the backlog has grown from %d to %d entries", initial, b.expired.Load())
			}
		}
		if left := b.expired.Load(); left > perBatch {
			t.Errorf("%d entries are left, want at most those of the last batch", left)
		}
	})
}
