package logstore

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

var (
	_ raft.LogStore          = (*Durable)(nil)
	_ raft.MonotonicLogStore = (*Durable)(nil)
	_ raft.StableStore       = (*Durable)(nil)
)

const incarnation, cluster = 0xabc, 0xdef

// config returns the configuration for a log in dir. Its OnFailure fails the test.
func config(t testing.TB, dir string, create bool) DurableConfig {
	return DurableConfig{
		Path:             filepath.Join(dir, "raft.db"),
		Incarnation:      incarnation,
		Cluster:          cluster,
		Create:           create,
		Limit:            math.MaxInt64,
		OnFull:           func() {},
		OnFailure:        func(err error) { t.Errorf("unexpected OnFailure(%v)", err) },
		WaitDisconnected: func() bool { return true },
	}
}

// open opens the log in dir and closes it when the test finishes.
func open(t testing.TB, dir string, create bool) *Durable {
	t.Helper()
	return openWith(t, config(t, dir, create))
}

func openWith(t testing.TB, c DurableConfig) *Durable {
	t.Helper()
	d, err := OpenDurable(c)
	if err == nil && c.Create {
		err = d.SetCluster(cluster)
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = d.Close() })
	return d
}

func reopen(t testing.TB, d *Durable, dir string) *Durable {
	t.Helper()
	if err := d.Close(); err != nil {
		t.Fatal(err)
	}
	return open(t, dir, false)
}

// check returns an error unless the log contains exactly the given entries.
func (d *Durable) check(want []*raft.Log) error {
	var first, last uint64
	var bytes int64
	if len(want) > 0 {
		first, last = want[0].Index, want[len(want)-1].Index
	}
	if got, err := d.FirstIndex(); err != nil || got != first {
		return fmt.Errorf("first %d, %v, want %d", got, err, first)
	}
	if got, err := d.LastIndex(); err != nil || got != last {
		return fmt.Errorf("last %d, %v, want %d", got, err, last)
	}
	for i, w := range want {
		if got := d.BytesAfter(w.Index - 1); got != d.Bytes()-bytes {
			return fmt.Errorf("%d of %d bytes after entry %d, want %d", got, d.Bytes(), w.Index-1, d.Bytes()-bytes)
		}
		bytes += sizeOnDisk(w)
		var log raft.Log
		if err := d.GetLog(w.Index, &log); err != nil {
			return fmt.Errorf("entry %d: %w", w.Index, err)
		}
		if log.Index != w.Index || log.Term != w.Term || string(log.Data) != string(w.Data) ||
			string(log.Extensions) != string(w.Extensions) {
			return fmt.Errorf("entry %d is %+v", w.Index, log)
		}
		after := d.BytesAfter(w.Index)
		if tail := d.TailLen(after); tail != uint64(max(len(want)-1-i, 1)) {
			return fmt.Errorf("a tail of %d entries for the %d bytes after entry %d of %d to %d", tail, after, w.Index,
				first, last)
		}
	}
	if d.Bytes() != bytes || d.BytesAfter(last) != 0 || d.BytesAfter(0) != bytes {
		return fmt.Errorf("%d bytes, want %d", d.Bytes(), bytes)
	}
	for _, index := range []uint64{0, first - 1, last + 1, math.MaxUint64} {
		if index >= first && index <= last && len(want) > 0 {
			continue
		}
		if err := d.GetLog(index, new(raft.Log)); !errors.Is(err, raft.ErrLogNotFound) {
			return fmt.Errorf("entry %d: error %v", index, err)
		}
	}
	return nil
}

// The log must behave like a slice, including across reopens.
func TestDurableRandomOperations(t *testing.T) {
	testtier.Standard(t)
	for seed := range testtier.Pick[uint64](2, 5) {
		random := rand.New(rand.NewPCG(seed, 0))
		dir := t.TempDir()
		d := open(t, dir, true)
		var want []*raft.Log
		next := 1 + random.Uint64N(1000)
		for step := range 60 {
			desc := ""
			switch n := uint64(len(want)); {
			case random.IntN(10) == 0:
				desc = "opening"
				d = reopen(t, d, dir)
			case n == 0 || random.IntN(3) > 0:
				if n == 0 && random.IntN(2) == 0 {
					next += random.Uint64N(1000) // as after restoring a snapshot
				}
				var logs []*raft.Log
				for range random.IntN(50) {
					logs = append(logs, entry(next, random.IntN(50)))
					next++
				}
				desc = fmt.Sprintf("storing %d", len(logs))
				if err := d.StoreLogs(logs); err != nil {
					t.Fatal(err)
				}
				want = append(want, logs...)
			case random.IntN(2) == 0:
				k := 1 + random.Uint64N(n)
				first := want[0].Index
				pin := first + random.Uint64N(n)
				desc = fmt.Sprintf("deleting %d to %d of %d, %d pinned", first, first+k-1, n, pin)
				d.Pin(pin)
				if err := d.DeleteRange(first-random.Uint64N(min(3, first+1)), first+k-1); err != nil {
					t.Fatal(err)
				}
				d.Unpin()
				if k < n {
					k = min(k, pin-first+1)
				}
				want = want[k:]
			default:
				k := random.Uint64N(n)
				lowest, highest := want[k].Index, next-1+random.Uint64N(3)
				desc = fmt.Sprintf("deleting %d to %d", lowest, highest)
				if err := d.DeleteRange(lowest, highest); err != nil {
					t.Fatal(err)
				}
				want, next = want[:k], lowest
			}
			if err := d.check(want); err != nil {
				t.Fatalf("seed %d, step %d, after %s: %v", seed, step, desc, err)
			}
		}
	}
}

// The memory budget may differ after a restart.
func TestFileKeepsThePageSizeOfItsFirstState(t *testing.T) {
	for _, test := range []struct {
		first, later int64
		want         int
	}{
		{first: 1 << 20, later: 1 << 30, want: os.Getpagesize()},
		{first: 1 << 30, later: 1 << 20, want: max(largePageSize, os.Getpagesize())},
	} {
		c := config(t, t.TempDir(), true)
		c.StateSize = test.first
		d := openWith(t, c)
		logs := entries(500)
		if err := errors.Join(d.StoreLogs(logs[:400]), d.DeleteRange(1, 200), d.Close()); err != nil {
			t.Fatal(err)
		}

		c.Create = false
		c.StateSize = test.later
		d = openWith(t, c)
		if err := errors.Join(d.StoreLogs(logs[400:]), d.check(logs[200:])); err != nil {
			t.Error(err)
		}
		if got := len(d.rootPage); got != test.want {
			t.Errorf("the file of a state of %d bytes has pages of %d bytes, want %d", test.first, got, test.want)
		}
	}
}

// One transaction deletes at most maxDeleteBatch entries.
func TestDeleteRangeTakesSeveralTransactions(t *testing.T) {
	testtier.Standard(t)
	dir := t.TempDir()
	d := open(t, dir, true)
	logs := entries(3 * maxDeleteBatch)
	if err := d.StoreLogs(logs); err != nil {
		t.Fatal(err)
	}
	const keep = 77
	if err := d.DeleteRange(1, uint64(len(logs)-keep)); err != nil {
		t.Fatal(err)
	}
	if err := reopen(t, d, dir).check(logs[len(logs)-keep:]); err != nil {
		t.Error(err)
	}
}

func TestCompactionDeletesFewerLargeEntriesPerTransaction(t *testing.T) {
	testtier.Standard(t)
	const deleted = 4 * minDeleteBatch
	for size, want := range map[int]uint64{10: 1, 1500: 2, 10_000: 4} {
		dir := t.TempDir()
		d := open(t, dir, true)
		var logs []*raft.Log
		for i := range uint64(deleted + 1) {
			logs = append(logs, entry(i+1, size))
		}
		if err := d.StoreLogs(logs); err != nil {
			t.Fatal(err)
		}
		before := d.lastTxID
		if err := d.DeleteRange(1, deleted); err != nil {
			t.Fatal(err)
		}
		if got := d.lastTxID - before; got != want {
			t.Errorf("entries of %d bytes took %d transactions, want %d", size, got, want)
		}
		if err := reopen(t, d, dir).check(logs[deleted:]); err != nil {
			t.Error(err)
		}
	}
}

// A new leader repeatedly replaces the last entry while other goroutines read it.
func TestGetLogDuringReplacement(t *testing.T) {
	testtier.Standard(t)
	d := open(t, t.TempDir(), true)
	if err := d.StoreLogs(entries(2)); err != nil {
		t.Fatal(err)
	}
	var readers sync.WaitGroup
	defer readers.Wait()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	for range 4 {
		readers.Go(func() {
			for ctx.Err() == nil {
				if err := d.GetLog(2, new(raft.Log)); err != nil && !errors.Is(err, raft.ErrLogNotFound) {
					t.Error(err)
				}
			}
		})
	}
	for range testtier.Pick(10, 50) {
		if err := errors.Join(d.DeleteRange(2, 2), d.StoreLog(entry(2, 100))); err != nil {
			t.Fatal(err)
		}
	}
}

// stuckStore simulates bbolt after it finds corruption: a write panics without releasing its locks, so
// readers block forever.
type stuckStore struct {
	boltStore
	reading, released chan struct{}
}

func (s stuckStore) GetLog(uint64, *raft.Log) error {
	close(s.reading)
	<-s.released
	return errors.New("released by the test")
}

func (stuckStore) Set(_, _ []byte) error { panic("corrupt file") }

func TestVoteDoesNotWaitForReadersOfCorruptFile(t *testing.T) {
	c := config(t, t.TempDir(), true)
	c.OnFailure = func(error) {}
	d, err := OpenDurable(c)
	if err == nil {
		err = d.StoreLog(entry(1, 1))
	}
	if err != nil {
		t.Fatal(err)
	}
	defer d.Close()
	s := stuckStore{d.store, make(chan struct{}), make(chan struct{})}
	d.store = s
	var reader sync.WaitGroup
	reader.Go(func() { _ = d.GetLog(1, new(raft.Log)) })
	<-s.reading
	failed := make(chan error, 1)
	go func() { failed <- d.Set([]byte(VoteKey), nil) }()
	select {
	case err = <-failed:
	case <-time.After(10 * time.Second):
	}
	if !errors.Is(err, ErrCorrupt) {
		t.Errorf("voting with a corrupt file: got %v, want ErrCorrupt", err)
	}
	close(s.released)
	reader.Wait()
}

func TestOnFullIsCalledAboveLimit(t *testing.T) {
	calls := 0
	c := config(t, t.TempDir(), true)
	c.Limit, c.OnFull = 1000, func() { calls++ }
	d, err := OpenDurable(c)
	if err != nil {
		t.Fatal(err)
	}
	defer d.Close()
	for i := range uint64(10) {
		if err := d.StoreLog(entry(i+1, 100)); err != nil {
			t.Fatal(err)
		}
	}
	if over := d.Bytes() / (d.Bytes() / 10); calls == 0 || int64(calls) >= over {
		t.Errorf("OnFull was called %d times, want calls only for appends above the limit", calls)
	}
	if d.StoreLog(entry(20, 1)) == nil || d.DeleteRange(3, 4) == nil {
		t.Error("accepted a gap in the log")
	}
}

// Raft expects the error "not found" for an unknown key.
func TestValues(t *testing.T) {
	dir := t.TempDir()
	d := open(t, dir, true)
	if err := errors.Join(d.SetUint64([]byte(TermKey), 7), d.Set([]byte(VoteKey), []byte("node-one"))); err != nil {
		t.Fatal(err)
	}
	d = reopen(t, d, dir)
	if term, err := d.GetUint64([]byte(TermKey)); err != nil || term != 7 {
		t.Errorf("stored term = %d, %v; want 7", term, err)
	}
	if vote, err := d.Get([]byte(VoteKey)); err != nil || string(vote) != "node-one" {
		t.Errorf("stored vote = %q, %v; want node-one", vote, err)
	}
	if term, err := d.GetUint64([]byte(VoteTermKey)); err != nil || term != 0 {
		t.Errorf("vote term before any vote = %d, %v; want 0", term, err)
	}
	if _, err := d.GetUint64([]byte("other")); err == nil || err.Error() != "not found" {
		t.Errorf("GetUint64(unknown key) = %v, want not found", err)
	}
}

// Raft would panic if Set returned an error for the term.
func TestFailedTermWriteStopsNode(t *testing.T) {
	var failed error
	c := config(t, t.TempDir(), true)
	c.OnFailure = func(err error) { failed = err }
	d, err := OpenDurable(c)
	if err != nil {
		t.Fatal(err)
	}
	if err := d.Close(); err != nil {
		t.Fatal(err)
	}
	if err := d.SetUint64([]byte(TermKey), 1); err != nil || failed == nil {
		t.Errorf("SetUint64() = %v, OnFailure got %v; want nil and a reported failure", err, failed)
	}
	if err := d.Set([]byte(VoteKey), nil); err == nil {
		t.Error("no error for a vote that was not written")
	}
}

// A node that cannot read its stored vote can no longer vote safely, so it must stop.
func TestCorruptVoteStopsNode(t *testing.T) {
	var failed error
	c := config(t, t.TempDir(), true)
	c.OnFailure = func(err error) { failed = err }
	d, err := OpenDurable(c)
	if err != nil {
		t.Fatal(err)
	}
	defer d.Close()
	if err := d.store.Set([]byte(VoteKey), []byte("a vote without a checksum")); err != nil {
		t.Fatal(err)
	}
	if vote, err := d.Get([]byte(VoteKey)); !errors.Is(err, ErrCorrupt) || failed == nil {
		t.Errorf("Get() = %q, %v, OnFailure got %v; want ErrCorrupt and a reported failure", vote, err, failed)
	}
}

func TestOpenRejectsFileOfAnotherNode(t *testing.T) {
	testtier.Standard(t)
	dir := t.TempDir()
	d := open(t, dir, true)
	path := filepath.Join(dir, "raft.db")
	if _, err := OpenDurable(config(t, dir, false)); err == nil || !strings.Contains(err.Error(), path) {
		t.Errorf("opening a file in use: got %v, want an error that names the file", err)
	}
	if err := d.Close(); err != nil {
		t.Fatal(err)
	}
	for name, change := range map[string]func(*DurableConfig){
		"from another incarnation": func(c *DurableConfig) { c.Incarnation++ },
		"from another cluster":     func(c *DurableConfig) { c.Cluster++ },
		"that is missing":          func(c *DurableConfig) { c.Path += "2" },
	} {
		c := config(t, dir, false)
		change(&c)
		if _, err := OpenDurable(c); err == nil || !strings.Contains(err.Error(), path) {
			t.Errorf("opening a file %s: got %v, want an error that names the file", name, err)
		}
	}
}

// BenchmarkDurable appends and syncs one entry at a time.
func BenchmarkDurable(b *testing.B) {
	for _, bytes := range []int{128, 16 << 10, 256 << 10} {
		b.Run(fmt.Sprint(bytes), func(b *testing.B) {
			d := open(b, b.TempDir(), true)
			index := uint64(0)
			for b.Loop() {
				index++
				if err := d.StoreLog(entry(index, bytes)); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}

// BenchmarkAppendAfterCompaction shows how the cost of a small append depends on the size of the last compaction.
// To compare page sizes, force one in pageSizeFor. With pages of 4 KiB, an append took 25 ms after a compaction of
// 2 GiB, about three times as long as with those of 16 KiB.
func BenchmarkAppendAfterCompaction(b *testing.B) {
	for _, mebibytes := range []int64{0, 256, 2048} {
		b.Run(fmt.Sprintf("%dMiB", mebibytes), func(b *testing.B) {
			c := config(b, b.TempDir(), true)
			c.StateSize = mebibytes << 20
			d := openWith(b, c)
			index := uint64(0)
			store := func(n, bytes int) {
				var logs []*raft.Log
				for range n {
					index++
					logs = append(logs, &raft.Log{Index: index, Data: make([]byte, bytes)})
				}
				if err := d.StoreLogs(logs); err != nil {
					b.Fatal(err)
				}
			}
			for range mebibytes {
				store(64, 16<<10)
			}
			store(64, 128)
			if err := d.DeleteRange(1, index-1); err != nil {
				b.Fatal(err)
			}
			b.ReportAllocs()
			for b.Loop() {
				store(1, 128)
			}
		})
	}
}
