package main

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo"
)

func TestMain(m *testing.M) {
	serveIfChild()
	os.Exit(m.Run())
}

// The cluster survives a graceful restart and a kill, so the only violation is the one that the last step plants.
func TestShortRun(t *testing.T) {
	const rate = 200
	r := run(t.Context(), settings{Budget: 40 << 20, Rate: rate}, false, []step{
		{time.Second, (*cluster).checkpoint},
		{0, func(c *cluster, ctx context.Context) error { return c.restart(ctx, 1, false, 0) }},
		{0, func(c *cluster, ctx context.Context) error { return c.restart(ctx, 2, true, 0) }},
		{0, func(c *cluster, _ context.Context) error {
			c.update(func() { c.acknowledged++ })
			return nil
		}},
	})
	if len(r.Restarts) != 2 || r.Calls < rate {
		t.Errorf("got %d restarts and %d calls, want 2 and at least %d", len(r.Restarts), r.Calls, rate)
	}
	if len(r.Violations) != 1 || !strings.Contains(r.Violations[0], "acknowledged writes") {
		t.Fatalf("got violations %q, want only the lost write", r.Violations)
	}
	dir := t.TempDir()
	if err := r.save(filepath.Join(dir, samplesFile)); err != nil {
		t.Fatal(err)
	}
	if err := present(dir); err == nil || err.Error() != r.Violations[0] {
		t.Errorf("present returned %v, want the violation", err)
	}
	if svg, err := os.ReadFile(filepath.Join(dir, plotFile)); !strings.Contains(string(svg), "budget") {
		t.Errorf("the plot lacks the budget; error: %v", err)
	}
}

func TestViolationsAreReported(t *testing.T) {
	const budget = 100 << 20
	n := &node{next: Sample{Errors: make(map[string]int), Evictions: 1}}
	n.call(operation{name: "Get", call: func(int64) (item, error) { return itemOf(2), nil }}, 1, time.Now())
	n.next.RSS = 3 * budget
	n.next.Disk = 9 * budget
	recorder := newRecorder(budget, 1, time.Hour)
	recorder.rows = []row{{Disk: [nodes]int64{4 * budget}}, {Disk: [nodes]int64{budget, 5 * budget}}}
	recorder.add(0, "kill", n.next)
	healthy := Footprint{Heap: budget, Used: budget, Goroutines: 100}
	recorder.Checkpoints = []checkpoint{
		{1, [nodes]Footprint{healthy, healthy, healthy}},
		{2, [nodes]Footprint{{budget / 2, budget / 2, 100}, {budget * 6 / 5, budget, 100}, {budget, budget, 200}}},
	}
	got := strings.Join(recorder.finish().Violations, "\n")
	const want = `1 calls failed: kill: Get: wrong value
300 MiB resident, limit 268 MiB
900 MiB on disk, limit 800 MiB
disk usage has not leveled off: its peak grew from 400 MiB to 500 MiB
at 2 s, node 0 uses 50 MiB of its budget
at 2 s, node 1 has a live heap of 120 MiB, but accounts for 100 MiB
at 2 s, the goroutines have grown from 300 to 400`
	if got != want {
		t.Errorf("got violations\n%s\nwant\n%s", got, want)
	}
}

func TestSizesOfADataDirectory(t *testing.T) {
	dir := t.TempDir()
	cache, err := imdgo.New(imdgo.WithDataDir(dir))
	if err != nil {
		t.Fatal(err)
	}
	defer cache.Close()
	const written = 500_000
	setErr := cache.Set("key", make([]byte, written))
	disk, diskErr := dirSize(dir)
	mapped, rest, residentErr := residentSizes(dir)
	if err := errors.Join(setErr, diskErr, residentErr); err != nil {
		t.Fatal(err)
	}
	if disk < written || mapped == 0 || mapped > disk {
		t.Errorf("got %d bytes on disk and %d mapped, want at least %d, and a part of them", disk, mapped, written)
	}
	if heap := liveHeap(); heap < written || rest < heap {
		t.Errorf("got a live heap of %d bytes and %d resident, want at least %d, and more", heap, rest, written)
	}
}

func TestGrowingMappingCountsOnce(t *testing.T) {
	const smaps = `c000000-c400000 rw-p 00000000 00:00 0
Size:  4096 kB
Rss:   4000 kB
c000000-c800000 rw-p 00000000 00:00 0
Size:  8192 kB
Rss:   4100 kB
f000000-f100000 r--s 00000000 fe:00 17  /data/raft.db
Size:  1024 kB
Rss:    300 kB
`
	mapped, rest, err := parseSmaps(smaps, "/data")
	if err != nil || mapped != 300<<10 || rest != 4100<<10 {
		t.Errorf("got %d KiB mapped and %d KiB else (%v), want 300 and 4100", mapped>>10, rest>>10, err)
	}
}
