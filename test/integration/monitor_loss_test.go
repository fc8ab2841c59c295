package integration

import (
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
)

// All three instances stop, and two return with empty disks, so the cluster restarts empty. Raft does not store its
// commit index, and the survivor has applied nothing by then. It must still count the loss.
func TestLossAfterRestartIsCounted(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		c := imdgotest.NewCluster(t, 0, imdgotest.WithCacheOptions(imdgo.WithMembers(pods(1, 3)...)))
		startAll := func(disks string) *imdgo.Cache {
			survivor := c.Start(pod(1), imdgo.WithDataDir(filepath.Join(dir, "survivor")))
			for _, name := range pods(2, 3) {
				c.Start(name, imdgo.WithDataDir(filepath.Join(dir, disks+name)))
			}
			time.Sleep(10 * time.Second)
			c.WaitReady()
			return survivor.Cache
		}
		ok(t, startAll("old").Set("k", "v"))
		c.Stop(pod(1))
		c.Kill(pod(2))
		c.Kill(pod(3))
		survivor := startAll("new")
		if _, found := survivor.Get("k"); found {
			t.Fatal("the entry has survived the loss of two disks")
		}
		abandoned := 0.0
		for _, m := range survivor.Cluster().Metrics() {
			if m.Name == "imdgo_clusters_abandoned_total" {
				abandoned += m.Samples[0].Value
			}
		}
		if abandoned != 1 {
			t.Errorf("imdgo_clusters_abandoned_total = %v, want 1", abandoned)
		}
	})
}
