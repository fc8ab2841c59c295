package integration

import (
	"context"
	"fmt"
	"log/slog"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// An importNode is a package with its imports.
type importNode struct {
	Name    string
	Imports []*importNode
}

// importGraph has no cycle. Each of its four packages per level imports all those of the next level.
func importGraph(levels int) *importNode {
	var next []*importNode
	for level := range levels {
		var row []*importNode
		for i := range 4 {
			row = append(row, &importNode{fmt.Sprint(level, i), next})
		}
		next = row
	}
	return &importNode{"main", next}
}

// wantAllocatedAtMost checks how many MiB the process allocates while f runs, including garbage.
func wantAllocatedAtMost(t *testing.T, what string, limit uint64, f func()) {
	t.Helper()
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	f()
	runtime.ReadMemStats(&after)
	atMost(t, "MiB allocated by "+what, (after.TotalAlloc-before.TotalAlloc)>>20, limit)
}

// loadEach returns a batch function that finds v under each key.
func loadEach[V any](v V) func(context.Context, []string) (map[string]V, error) {
	return func(_ context.Context, keys []string) (map[string]V, error) {
		values := make(map[string]V)
		for _, k := range keys {
			values[k] = v
		}
		return values, nil
	}
}

func TestOversizedValuesTakeLittleMemory(t *testing.T) {
	testtier.Long(t)
	skipUnderRace(t)
	c := newSingleNode(t, imdgo.WithMemoryBytes(64<<20))
	keys := manyKeys("k", 1000)
	graphs := open[string, *importNode](t, c, "graphs")
	graph := importGraph(11) // 45 structs, whose encoding has over 100 MB
	wantAllocatedAtMost(t, "Set", 150, func() { wantErr(t, graphs.Set(ctx, "k", graph), imdgo.ErrTooLarge) })
	wantAllocatedAtMost(t, "GetOrLoad", 150, func() {
		got, err := graphs.GetOrLoad(ctx, "k", loadValue(graph))
		wantResults(t, result(got == graph, err), "true <nil>")
	})
	wantAllocatedAtMost(t, "GetOrLoadMany", 150, func() {
		got, err := graphs.GetOrLoadMany(ctx, keys, loadEach(graph))
		wantResults(t, result(len(got), got[keys[999]] == graph, err), "1000 true <nil>")
	})

	blobs := open[string, []byte](t, c, "blobs")
	blob := make([]byte, 100<<20)
	wantAllocatedAtMost(t, "loads of bytes", 10, func() {
		one, err := blobs.GetOrLoad(ctx, "k", loadValue(blob))
		wantResults(t, result(len(one) == len(blob), err), "true <nil>")
		many, err := blobs.GetOrLoadMany(ctx, keys, loadEach(blob[:2<<20]))
		wantResults(t, result(len(many), err), "1000 <nil>")
	})
	wantResults(t, result(graphs.Len(), blobs.Len()), "0 0")
}

func TestBatchIsEncodedOnlyAsFarAsItCanBeStored(t *testing.T) {
	testtier.Long(t)
	skipUnderRace(t)
	synctest.Test(t, func(t *testing.T) {
		log := new(lockedBuffer)
		logger := imdgo.WithLogger(slog.New(slog.NewTextHandler(log, nil)))
		m := open[string, []byte](t, newSingleNode(t, imdgo.WithMemoryBytes(32<<20), logger), "documents")
		keys := manyKeys("k", 1000)
		document := make([]byte, 500<<10)
		wantAllocatedAtMost(t, "a batch of 500 MB", 200, func() {
			got, err := m.GetOrLoadMany(ctx, keys, loadEach(document))
			ok(t, err)
			for _, k := range keys {
				wantResults(t, result(len(got[k])), result(len(document)))
			}
		})
		eventually(t, "the log names the remedy", func() bool { return log.count("pass fewer keys") == 1 })
		eventually(t, "a part of the batch is cached", func() bool { return m.Len() > 0 })
	})
}

func TestOversizedValueLeavesTheRestOfItsBatchCached(t *testing.T) {
	t.Parallel()
	c := newSingleNode(t, imdgo.WithMaxValueSize(100))
	m := open[string, any](t, c, "m")
	rows := map[string]any{"large": strings.Repeat("x", 101), "small": "x"}
	load := func(context.Context, []string) (map[string]any, error) { return rows, nil }
	got, err := m.GetOrLoadMany(ctx, []string{"large", "small"}, load)
	wantResults(t, result(got, err), result(rows, nil))
	eventually(t, "the small value is cached", func() bool { return m.Len() == 1 })
}

// The first call loads alone, and those that arrive meanwhile share the second load, as for any uncacheable value.
func TestCallersShareAnOversizedValueAsTheyWouldAHit(t *testing.T) {
	t.Parallel()
	const callers = 5
	tests := []struct {
		value   any
		opts    []imdgo.MapOption
		sharing bool
	}{
		{make([]int, 200), nil, true},
		{make([]int, 200), []imdgo.MapOption{imdgo.CopyOnRead()}, false},
		{make([]byte, 200), nil, false},
	}
	for _, test := range tests {
		synctest.Test(t, func(t *testing.T) {
			m := open[string, any](t, newSingleNode(t, imdgo.WithMaxValueSize(100)), "m", test.opts...)
			var queries atomic.Int64
			load := func(ctx context.Context, keys []string) (map[string]any, error) {
				queries.Add(1)
				time.Sleep(time.Second)
				return loadEach(test.value)(ctx, keys)
			}
			var calls sync.WaitGroup
			for range callers {
				calls.Go(func() {
					got, err := m.GetOrLoadMany(ctx, []string{"a", "b"}, load)
					wantResults(t, result(got["a"], err), result(test.value, nil))
				})
				time.Sleep(time.Millisecond)
			}
			calls.Wait()
			wantResults(t, result(queries.Load() < callers), result(test.sharing))
		})
	}
}
