package integration

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// GetOrLoad waits only briefly for other nodes. That must be long enough to fetch a cached value, even a
// large one, or a distant one for a caller with a short deadline.
func TestGetOrLoadFindsCachedValue(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	for name, test := range map[string]struct {
		size  int
		delay time.Duration // per packet
		limit time.Duration // the caller's timeout
	}{
		"large value":    {12 << 20, 0, time.Minute},
		"short deadline": {10, 15 * time.Millisecond, 100 * time.Millisecond},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := imdgotest.NewCluster(t, 4,
					imdgotest.WithCacheOptions(imdgo.WithMaxValueSize(14<<20), imdgo.WithMemoryBytes(2<<30)))
				all := openPartitionedOnAll(t, c)
				ok(t, all[0].Set(t.Context(), "k", strings.Repeat("x", test.size)))
				slowLinks(c, test.delay)
				for i, m := range all {
					ctx, cancel := context.WithTimeout(t.Context(), test.limit)
					v, err := m.GetOrLoad(ctx, "k", func(context.Context, string) (string, error) {
						return "", errors.New("loaded")
					})
					cancel()
					if err != nil || len(v) != test.size {
						t.Errorf("node %d returns %d bytes, %v", i, len(v), err)
					}
				}
			})
		})
	}
}

// A load fails just as new callers on the same node start another load of the key. When the first load
// finishes, it must not release the second one's lease, or another node would load the value concurrently.
func TestFailedLoadDoesNotReleaseNextLease(t *testing.T) {
	testtier.Standard(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, c := t.Context(), imdgotest.NewCluster(t, 3)
		all := openPartitionedOnAll(t, c)
		ok(t, all[0].Set(ctx, "other", "v"))
		slowLinks(c, 5*time.Millisecond)
		for i := range 20 {
			key := fmt.Sprint("key", i)
			var loads, running, peak atomic.Int32
			load := func(context.Context, string) (string, error) {
				if loads.Add(1) == 1 {
					time.Sleep(500 * time.Millisecond)
					return "", errors.New("the source fails")
				}
				peak.Store(max(peak.Load(), running.Add(1)))
				defer running.Add(-1)
				time.Sleep(2 * time.Second)
				return "v", nil
			}
			var callers sync.WaitGroup
			call := func(node int, after time.Duration) {
				callers.Go(func() {
					time.Sleep(after)
					for err := errors.New("not called"); err != nil; {
						_, err = all[node].GetOrLoad(ctx, key, load)
					}
				})
			}
			for ms := range 60 {
				call(0, time.Duration(ms)*10*time.Millisecond)
			}
			call(1, 560*time.Millisecond)
			callers.Wait()
			if peak.Load() > 1 {
				t.Errorf("%s: %d nodes load at the same time", key, peak.Load())
			}
		}
	})
}

// A key is invalidated during a slow load, and then the node is cut off. Without a replica of the key's partition, it
// cannot tell whether that load is stale, so a later caller must not join it.
func TestIsolatedNodeWithoutReplicaJoinsNoEarlierLoad(t *testing.T) {
	testtier.Standard(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		reader := c.Followers()[0]
		m := openPartitioned[int](t, reader.Cache, "m")
		ok(t, m.Set(ctx, "first", 0))
		keys := manyKeys("k", 20)
		loadOld := func(context.Context, string) (int, error) {
			time.Sleep(3 * time.Second)
			return 1, nil
		}
		var callers sync.WaitGroup
		for _, key := range keys {
			callers.Go(func() { _, _ = m.GetOrLoad(ctx, key, loadOld) })
		}
		time.Sleep(time.Second)
		ok(t, openPartitioned[int](t, c.Leader().Cache, "m").Invalidate(ctx, keys...))
		time.Sleep(100 * time.Millisecond) // the lag of a partition's followers
		c.Isolate(reader.Name)
		defer c.Heal()
		for _, key := range keys {
			callers.Go(func() { wantResults(t, result(m.GetOrLoad(ctx, key, loadValue(2))), "2 <nil>") })
		}
		callers.Wait()
	})
}
