package integration

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/testutil/testca"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

const defaultKillCount = 6

// killCount returns how many nodes each case of TestNoWriteIsLostWhileNodesDie kills. The environment
// variable IMDGO_DEATHS overrides the default.
func killCount(t *testing.T) int {
	n, err := strconv.Atoi(os.Getenv("IMDGO_DEATHS"))
	if os.Getenv("IMDGO_DEATHS") == "" {
		if raceDetector {
			return 2 // the race detector is ten times slower
		}
		return defaultKillCount
	}
	ok(t, err)
	return n
}

// casCounter is a counter that one goroutine increments through arbitrary nodes. Each write is conditional
// on the version of the previous one.
type casCounter struct {
	key       string
	count     int
	version   imdgo.Version
	uncertain bool // a write since version has an unknown outcome
	mayMiss   bool // the entry may have been evicted
}

// step increments the counter and reads it back.
func (c *casCounter) step(m *imdgo.PartitionedMap[string, int], opts ...imdgo.WriteOption) error {
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Second)
	defer cancel()
	now, stored, err := m.SetIfVersion(ctx, c.key, c.version, c.count+1, opts...)
	switch {
	case errors.Is(err, imdgo.ErrUnknownOutcome):
		c.uncertain = true
		return nil
	case err != nil:
		return nil // nothing was written
	case stored:
		c.count, c.version, c.uncertain = c.count+1, now, false
	case now == 0 && c.mayMiss:
		c.version, c.uncertain = 0, false
		return nil
	case c.uncertain && now > c.version: // the write with the unknown outcome was applied
		c.count, c.version, c.uncertain = c.count+1, now, false
	default:
		return fmt.Errorf("%s was %d at version %d, but the entry now has version %d", c.key, c.count,
			c.version, now)
	}
	switch n, err := m.Get(ctx, c.key); {
	case errors.Is(err, imdgo.ErrNotFound) && c.mayMiss:
	case errors.Is(err, imdgo.ErrNotFound), err == nil && n != c.count:
		return fmt.Errorf("%s was incremented to %d, but the same node reads %d, %v", c.key, c.count, n, err)
	}
	return nil
}

// Nodes are killed one at a time and replaced, either empty or with the dead node's data directory. Before
// each kill, every partition is fully replicated again.
func TestNoWriteIsLostWhileNodesDie(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	names := []string{"n1", "n2", "n3", "n4"}
	for name, test := range map[string]struct {
		opts    func() []imdgo.Option // called inside the bubble
		ttl     time.Duration
		mayMiss bool
		disk    bool
	}{
		"disk":  {opts: func() []imdgo.Option { return nil }, disk: true},
		"plain": {opts: func() []imdgo.Option { return nil }},
		"TLS": {opts: func() []imdgo.Option {
			return []imdgo.Option{imdgo.WithTLS(testca.New("cluster").Config(names...))}
		}},
		"full": {opts: func() []imdgo.Option { return []imdgo.Option{imdgo.WithMemoryBytes(4 << 20)} }, ttl: time.Hour,
			mayMiss: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				settings := []imdgotest.Option{imdgotest.WithCacheOptions(test.opts()...)}
				if test.disk {
					settings = append(settings, imdgotest.WithDataDirs(t.TempDir()))
				}
				c := imdgotest.NewCluster(t, len(names), settings...)
				var mu sync.Mutex // guards maps
				maps := make(map[string]*imdgo.PartitionedMap[string, int])
				open := func(n *imdgotest.Node) {
					m := openPartitioned[int](t, n.Cache, "m")
					mu.Lock()
					defer mu.Unlock()
					maps[n.Name] = m
				}
				for _, n := range c.Nodes() {
					open(n)
				}
				var counting sync.WaitGroup
				var stop atomic.Bool
				var total atomic.Int64
				for i := range 24 {
					counting.Go(func() {
						k := casCounter{key: fmt.Sprint("counter ", i), mayMiss: test.mayMiss}
						for !stop.Load() {
							mu.Lock()
							m := maps[names[rand.IntN(len(names))]]
							mu.Unlock()
							if m == nil {
								time.Sleep(time.Millisecond)
								continue
							}
							if err := k.step(m, imdgo.TTL(test.ttl)); err != nil {
								t.Error(err)
								return
							}
							time.Sleep(time.Duration(rand.IntN(60)) * time.Millisecond)
						}
						total.Add(int64(k.count))
					})
				}
				if test.mayMiss { // fill the rest of the budget
					filler := openPartitioned[[]byte](t, c.Nodes()[0].Cache, "filler")
					for i := range 3000 {
						ok(t, filler.Set(ctx, fmt.Sprint(i), make([]byte, 2000)))
					}
				}
				time.Sleep(time.Second)
				left := killCount(t)
				if test.disk && os.Getenv("IMDGO_DEATHS") == "" {
					left = min(left, 2) // disk I/O is slow
				}
				for range left {
					victim := names[rand.IntN(len(names))]
					mu.Lock()
					maps[victim] = nil
					mu.Unlock()
					c.Kill(victim)
					time.Sleep(time.Duration(rand.IntN(200)) * time.Millisecond)
					open(c.Start(victim))
					c.WaitReady()
				}
				stop.Store(true)
				counting.Wait()
				for _, p := range c.Nodes()[0].Cache.Cluster().Partitions() {
					if p.Lost != 0 {
						t.Errorf("partition %d was lost", p.ID)
					}
				}
				t.Logf("%d increments", total.Load())
			})
		})
	}
}
