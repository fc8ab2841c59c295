package integration

import (
	"flag"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/internal/subprocess"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

var accountedBudget = flag.Int64("accounted", 12<<20, "the smallest memory budget of "+
	"TestAccountedBytesMatchTheHeap, in `bytes`")

// accountedEnv holds the index of the measurement that TestAccountedChild performs.
const accountedEnv = "IMDGO_ACCOUNTED_CHILD"

// The heap grows by as much as Stats.UsedBytes, the cache's own accounting, to within 10% (12.5% for values
// below 100 bytes). After half of the entries are deleted, the heap may exceed the accounted bytes by more,
// because the index does not shrink.
//
// Each measurement runs in its own process, so that other tests and closed caches do not affect it.
func TestAccountedBytesMatchTheHeap(t *testing.T) {
	testtier.Long(t)
	skipUnderRace(t)
	t.Parallel()
	table := "heap / accounted: filled, half of it deleted, filled again, evicting\n" +
		fmt.Sprintf("%9s %26s %26s %26s %26s %26s", "value", "string", "string, TTL", "struct", "struct, TTL",
			"string, LRU")
	for i, size := range accountedSizes {
		table += fmt.Sprintf("\n%7d B", size)
		for j := range 4 {
			table += accountedChild(t, 4*i+j)
		}
		table += accountedChild(t, 4*len(accountedSizes)+1+i)
	}
	accountedChild(t, 4*len(accountedSizes))
	t.Logf("%s", table)
}

var accountedSizes = []int{16, 100, 1_000, 10_000, 65_536}

// accountedChild runs measurement n in a child process and returns the ratios that it prints.
func accountedChild(t *testing.T, n int) (ratios string) {
	cmd := subprocess.Command([]string{fmt.Sprintf("%s=%d", accountedEnv, n), "GOGC=100", "GOMEMLIMIT=off", "GODEBUG="},
		"-test.run=^TestAccountedChild$", "-test.v", fmt.Sprint("-accounted=", *accountedBudget))
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Errorf("measurement %d: %v\n%s", n, err, out)
	}
	for line := range strings.Lines(string(out)) {
		if text, ok := strings.CutPrefix(line, ratiosPrefix); ok {
			ratios += strings.TrimSuffix(text, "\n")
		}
	}
	return ratios
}

// ratiosPrefix marks the output line that contains the ratios.
const ratiosPrefix = "ratios:"

// TestAccountedChild is the process that TestAccountedBytesMatchTheHeap starts.
func TestAccountedChild(t *testing.T) {
	n, err := strconv.Atoi(os.Getenv(accountedEnv))
	if err != nil {
		t.Skip("child process of TestAccountedBytesMatchTheHeap")
	}
	i, j := n/4, n%4
	policy := imdgo.S3FIFO
	if lru := n - 4*len(accountedSizes) - 1; lru >= 0 {
		i, j, policy = lru, 0, imdgo.LRU
	}
	if i == len(accountedSizes) {
		for _, size := range accountedSizes {
			measureLog(t, size)
		}
		return
	}
	// The budgets differ by up to a factor of 2, because the size of the index grows in steps.
	budget := int64(float64(*accountedBudget) * math.Exp2(float64(n*7%20)/20))
	w := workload{
		size:   accountedSizes[i],
		ttl:    j%2 == 1,
		policy: policy,
		budget: budget,
		random: rand.New(rand.NewPCG(uint64(i), uint64(j))),
	}
	if j < 2 {
		churn(t, &w, func(s string) string { return s })
	} else {
		churn(t, &w, func(s string) record {
			return record{Owner: s[:len(s)/4], Count: len(s), Body: []byte(s[len(s)/4:])}
		})
	}
}

// measureLog repeatedly overwrites ten entries, so that almost all growth comes from the Raft log.
func measureLog(t *testing.T, size int) {
	w := workload{size: size, budget: 128 << 20}
	var err error
	w.cache, err = imdgo.New(imdgo.WithMemoryBytes(w.budget))
	ok(t, err)
	defer w.cache.Close()
	m, err := imdgo.OpenMap[string, string](w.cache, "m")
	ok(t, err)
	w.accounted, w.heap = w.measure()
	for i := 0; w.cache.Stats().LogBytes < 4<<20; i++ {
		ok(t, m.Set(t.Context(), key(i%10), strings.Repeat("x", size)))
	}
	if r := w.ratio(); math.Abs(r-1) > 0.25 {
		t.Errorf("log with %d-byte values: heap growth is %.3f times the accounted bytes", size, r)
	}
}

// workload writes to a cache and compares its accounted bytes with the heap.
type workload struct {
	size   int
	ttl    bool
	policy imdgo.EvictionPolicy
	budget int64
	random *rand.Rand
	cache  *imdgo.Cache

	heap, accounted int64 // heap size and accounted bytes before the first write
}

// churn fills about 60% of a cache's space for entries, or 40% of its memory budget. It then overwrites
// entries, deletes half of them, adds new ones, and finally writes far more than the budget.
func churn[V any](t *testing.T, w *workload, value func(string) V) {
	var err error
	w.cache, err = imdgo.New(imdgo.WithMemoryBytes(w.budget))
	ok(t, err)
	defer w.cache.Close()
	m, err := imdgo.OpenMap[string, V](w.cache, "m", w.policy)
	ok(t, err)
	w.accounted, w.heap = w.measure()
	n := int(w.budget * 4 / 10 / costOf(t, w, m, value))

	writeMany(t, w, m, 0, n, 1, w.fixedSize, value)
	filled := w.ratio()
	writeMany(t, w, m, 0, n, 2, w.randomSize, value) // resizes every second entry
	var toDelete []string
	for i := range n {
		if w.random.IntN(2) == 0 {
			toDelete = append(toDelete, key(i))
		}
	}
	for batch := range slices.Chunk(toDelete, 10_000) {
		ok(t, m.Delete(t.Context(), batch...))
	}
	deleted := w.ratio()
	writeMany(t, w, m, n, n*3/2, 1, w.fixedSize, value)
	churned := w.ratio()
	writeMany(t, w, m, n*3/2, n*3, 1, w.randomSize, value)
	full := w.ratio()
	s := w.cache.Stats()
	fmt.Printf("\n%s    %.3f %.3f %.3f %.3f\n", ratiosPrefix, filled, deleted, churned, full)
	if s.Evictions == 0 {
		t.Errorf("%d-byte values: no evictions at %d of %d bytes", w.size, s.UsedBytes, s.BudgetBytes)
	}
	if deleted > 1.4 {
		t.Errorf("%d-byte values: after deleting half of the entries, heap growth is %.3f times the "+
			"accounted bytes", w.size, deleted)
	}
	tolerance := 0.1
	if w.size < 100 { // the index, which grows in steps, is larger than the values
		tolerance = 0.125
	}
	for _, r := range []float64{filled, churned, full} {
		if math.Abs(r-1) > tolerance {
			t.Errorf("%d-byte values: heap growth is %.3f times the accounted bytes", w.size, r)
		}
	}
}

// costOf returns the accounted bytes of one entry.
func costOf[V any](t testing.TB, w *workload, m *imdgo.Map[string, V], value func(string) V) int64 {
	entries := func() int64 {
		s := w.cache.Stats()
		return s.UsedBytes - s.LogBytes
	}
	const count = 10
	before := entries()
	writeMany(t, w, m, 0, count, 1, w.fixedSize, value)
	return (entries() - before) / count
}

func (w *workload) fixedSize() int  { return w.size }
func (w *workload) randomSize() int { return w.size/2 + w.random.IntN(w.size+1) }

// writeMany sets every step-th key from lo up to hi, in batches.
func writeMany[V any](t testing.TB, w *workload, m *imdgo.Map[string, V], lo, hi, step int, size func() int,
	value func(string) V) {
	for lo < hi {
		values, bytes := make(map[string]V), 0
		for ; lo < hi && bytes < 64<<10; lo += step {
			n := size()
			values[key(lo)] = value(strings.Repeat("x", n))
			bytes += n + 64
		}
		var opts []imdgo.WriteOption
		if w.ttl {
			opts = append(opts, imdgo.TTL(time.Hour+time.Duration(w.random.IntN(3600))*time.Second))
		}
		ok(t, m.SetMany(t.Context(), values, opts...))
	}
}

// ratio returns the growth of the heap divided by the growth of the accounted bytes.
func (w *workload) ratio() float64 {
	accounted, heap := w.measure()
	return float64(heap-w.heap) / float64(accounted-w.accounted)
}

// measure returns a consistent sample of the accounted bytes and the live heap. It retries if log
// compaction changes the accounted bytes during the measurement.
func (w *workload) measure() (accounted, heap int64) {
	for {
		accounted = w.cache.Stats().UsedBytes
		runtime.GC()
		runtime.GC() // the second cycle empties each sync.Pool
		var stats runtime.MemStats
		runtime.ReadMemStats(&stats)
		if w.cache.Stats().UsedBytes == accounted {
			return accounted, int64(stats.HeapAlloc)
		}
	}
}

// BenchmarkEntryCost measures an entry's heap usage beyond its accounted bytes, with and without a TTL:
// right after the cache is filled, and after all entries have been evicted and replaced twice. The number
// of entries varies by a factor of 2, because the index grows in steps. If the midpoint of the minimum and
// the maximum is far from 0, adjust entryCost in package store. Measure both small caches (without
// -accounted) and larger ones:
//
//	go test -run='^$' -bench=EntryCost -benchtime=1x -accounted=67108864 ./test/integration
func BenchmarkEntryCost(b *testing.B) {
	var all []float64
	for b.Loop() {
		for i := range 8 {
			w := workload{size: 100, budget: int64(float64(*accountedBudget) * math.Exp2(float64(i)/8)),
				random: rand.New(rand.NewPCG(uint64(i), 0))}
			filled, replaced := entryCost(b, &w)
			w.ttl = true
			filledTTL, replacedTTL := entryCost(b, &w)
			b.Logf("budget %d: filled %+.0f, replaced %+.0f; with a TTL %+.0f, %+.0f", w.budget, filled, replaced,
				filledTTL, replacedTTL)
			all = append(all, filled, replaced, filledTTL, replacedTTL)
		}
	}
	b.ReportMetric(slices.Min(all), "min-B/entry")
	b.ReportMetric(slices.Max(all), "max-B/entry")
}

// entryCost measures the unaccounted bytes per entry for one budget.
func entryCost(b *testing.B, w *workload) (filled, replaced float64) {
	b.Helper()
	var err error
	w.cache, err = imdgo.New(imdgo.WithMemoryBytes(w.budget))
	ok(b, err)
	defer w.cache.Close()
	m, err := imdgo.OpenMap[string, string](w.cache, "m")
	ok(b, err)
	w.accounted, w.heap = w.measure()
	overhead := func() float64 {
		accounted, heap := w.measure()
		return float64(heap-w.heap-accounted+w.accounted) / float64(m.Len())
	}
	value := func(s string) string { return s }
	n := int(w.budget * 8 / 10 / costOf(b, w, m, value))
	writeMany(b, w, m, 0, n, 1, w.fixedSize, value)
	filled = overhead()
	writeMany(b, w, m, n, 4*n, 1, w.fixedSize, value)
	return filled, overhead()
}
