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
