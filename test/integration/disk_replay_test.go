package integration

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// revokeAfterSnapshot leaves two entries in the snapshot on disk that the log deletes and overwrites.
func revokeAfterSnapshot(t *testing.T, m mapOf[string]) {
	t.Helper()
	ok(t, m.SetMany(ctx, map[string]string{"api-key": "valid", "role": "admin"}))
	for i := range 100 {
		ok(t, m.Set(ctx, fmt.Sprint("other", i%16), strings.Repeat("x", 30_000)))
	}
	time.Sleep(10 * time.Second)
	ok(t, m.Delete(ctx, "api-key"))
	ok(t, m.Set(ctx, "role", "guest"))
	time.Sleep(2 * time.Second)
}

func TestRestartedNodeDoesNotGoBackInTime(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	forEachKind(t, "", func(t *testing.T, s *fixture) {
		s.start(t, imdgotest.WithDataDirs(t.TempDir()), imdgotest.WithCacheOptions(imdgo.WithMemoryBytes(4<<20)))
		revokeAfterSnapshot(t, openOn[string](t, s, "n1"))
		for _, name := range threeNodes {
			s.Kill(name)
		}
		delayLinks(s.Cluster, 5*time.Millisecond, rand.New(rand.NewPCG(1, 1)))
		var maps []mapOf[string]
		for _, name := range threeNodes {
			s.Start(name)
			maps = append(maps, openOn[string](t, s, name))
			for range 250 {
				for _, m := range maps {
					if e, err := m.GetEntry(within(t, time.Millisecond), "api-key"); err == nil {
						t.Fatalf("after the start of %s, a node returns the deleted value %q", name, e.Value)
					}
				}
				time.Sleep(10 * time.Millisecond)
			}
		}
		wantLatest(t, maps[0], "role", "guest")
	})
}

// A write or a linearizable read can complete before a restarted node has learned the cluster's time.
func TestFirstCallAfterRestartSeesTheEntries(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := durableCluster(t, t.TempDir())
		delayLinks(c, 5*time.Millisecond, rand.New(rand.NewPCG(1, 1)))
		name := c.Followers()[0].Name
		for i := range int64(3) {
			n := c.Restart(name)
			ok(t, n.Cache.Set("k", i))
			wantGet(t, "k", i, n)
			wantLinearizable(t, "k", i, c.Restart(name))
		}
	})
}

// A command-line program uses a data directory as its cache between runs.
func TestOnlyVoterHasItsEntriesAfterNew(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		opts := []imdgo.Option{imdgo.WithDataDir(t.TempDir()), imdgo.WithMemoryBytes(4 << 20)}
		openBoth := func(c *imdgo.Cache) []mapOf[string] {
			ttl := imdgo.TTL(time.Hour)
			return []mapOf[string]{open[string, string](t, c, "m", ttl), openPartitioned[string](t, c, "p", ttl)}
		}
		c := newSingleNode(t, opts...)
		for _, m := range openBoth(c) {
			revokeAfterSnapshot(t, m)
		}
		for range 3 {
			ok(t, c.Close())
			start := time.Now()
			c = newSingleNode(t, opts...)
			if took := time.Since(start); took > time.Second {
				t.Errorf("New took %v", took)
			}
			for _, m := range openBoth(c) {
				wantResults(t, result(m.GetOrLoad(ctx, "role", slowProfile)), result("guest", nil))
				_, err := m.GetEntry(ctx, "api-key")
				wantErr(t, err, imdgo.ErrNotFound)
			}
		}
	})
}

// A node lags when the whole cluster stops, so its own log lacks the removals. A slow link then delays them.
func TestRestartedNodeHidesWhatItsLogDoesNotDelete(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	forEachKind(t, "", func(t *testing.T, s *fixture) {
		s.start(t, imdgotest.WithDataDirs(t.TempDir()),
			imdgotest.WithCacheOptions(imdgo.WithReplicationFactor(3), imdgo.WithPartitionCount(8)))
		lagging := s.Followers()[0].Name
		writer := openOn[string](t, s, s.Leader().Name)
		keys := strings.Split("abcdefgh", "")
		for _, key := range append(keys, "kept") {
			ok(t, writer.Set(ctx, key, "valid"))
		}
		s.WaitReady()
		s.Isolate(lagging)
		var deleted []string
		for _, key := range keys {
			soon := within(t, 5*time.Millisecond) // the isolated node leads some partitions
			for range 70 {                        // more than one message holds
				_ = writer.Set(soon, key, strings.Repeat("x", 5000))
			}
			if writer.Delete(soon, key) == nil {
				deleted = append(deleted, key)
			}
		}
		if len(deleted) == 0 {
			t.Fatal("no key was deleted")
		}
		for _, name := range threeNodes {
			s.Kill(name)
		}
		s.Heal()
		s.Net().LimitBandwidth(lagging, 0, 2<<20)
		for _, name := range threeNodes {
			s.Start(name)
		}
		m := openOn[string](t, s, lagging)
		for range 500 {
			for _, key := range deleted {
				_, err := m.GetEntry(within(t, time.Millisecond), key)
				if err == nil {
					t.Fatalf("the node returns the deleted entry %q", key)
				}
			}
			time.Sleep(10 * time.Millisecond)
		}
		s.WaitReady()
		s.Isolate(lagging) // its replicas serve reads again
		_, err := m.GetEntry(within(t, time.Millisecond), "kept")
		ok(t, err)
	})
}
