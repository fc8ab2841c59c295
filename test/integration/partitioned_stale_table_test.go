//go:build chaos

package integration

import (
	"fmt"
	"log/slog"
	"runtime"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/failpoint"
)

// A restarted node replays its log, and so sees old placement tables. Here, it is descheduled after reading the
// first, and catches up meanwhile. That table must not make it delete the files of later epochs.
func TestStalePlacementTableDeletesNoFiles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3, imdgotest.WithDataDirs(t.TempDir()),
			imdgotest.WithCacheOptions(imdgo.WithPartitionCount(8)))
		m := openPartitioned[int](t, c.Node("n1").Cache, "m")
		for i := range 40 {
			ok(t, m.Set(ctx, fmt.Sprint(i), i))
		}
		for i := range 300 { // separates the tables in the log
			ok(t, c.Node("n1").Cache.Set("k", i))
		}
		c.Stop("n3")
		c.Start("n3")
		c.WaitReady()
		for _, name := range threeNodes {
			c.Kill(name)
		}
		var delayed sync.Map // by node
		failpoint.SetHook(func(point string, node any) bool {
			switch point {
			case "entry applied": // lets the first table be read; a sleep would hold a mutex
				runtime.Gosched()
			case "placement table loaded":
				if _, again := delayed.LoadOrStore(node, true); !again {
					time.Sleep(time.Second)
				}
			}
			return false
		})
		defer failpoint.SetHook(func(string, any) bool { return false })
		var log lockedBuffer
		for _, name := range threeNodes {
			c.Start(name, imdgo.WithLogger(slog.New(slog.NewTextHandler(&log, nil))))
		}
		c.WaitReady()
		m = openPartitioned[int](t, c.Node("n1").Cache, "m")
		for i := range 40 {
			if e, err := m.GetEntry(ctx, fmt.Sprint(i), imdgo.Linearizable); e.Value != i || err != nil {
				t.Fatalf("GetEntry(%d) = %d, %v", i, e.Value, err)
			}
		}
		if n := log.count("event=replica_lost"); n > 0 {
			t.Errorf("the nodes lost %d replicas", n)
		}
	})
}

// A starting node has applied the log entry that creates the partitions, but has yet to open them.
func TestDeleteTagsWaitsForPlacementTable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		m := openPartitioned[int](t, c.Leader().Cache, "m", imdgo.Authoritative(), tagsFromKey)
		ok(t, m.Set(ctx, "ada/phone", 1))
		failpoint.SetHook(func(point string, node any) bool {
			if point == "placement table loaded" && node == c.Clock().Node("n4") {
				time.Sleep(500 * time.Millisecond)
			}
			return false
		})
		defer failpoint.SetHook(func(string, any) bool { return false })
		ok(t, c.Start("n4").Cache.DeleteTags(ctx, "ada"))
		wantResults(t, readLatest(m, "ada/phone"), "nothing")
	})
}
