package scenarios

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
)

// wantWriters fails the test unless exactly these nodes take writes, in one cluster.
func wantWriters(t *testing.T, c *imdgotest.Cluster, names ...string) {
	t.Helper()
	all := writers(t, c)
	if len(all) != 1 || !slices.Equal(slices.Sorted(slices.Values(all[0])), names) {
		t.Fatalf("these clusters take writes: %v, want only %v", all, names)
	}
}

// The only listed node has moved, and the name server's answer is old. A job has the former
// address, and takes the name.
func TestJobTakesTheOnlyListedName(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dns := new(nameServer)
		dns.set("a", pod(1))
		c := imdgotest.NewCluster(t, 0, imdgotest.With(imdgo.WithMembers("a"), imdgo.WithResolver(dns)))
		job, a := c.Start(pod(1)), c.Start(pod(2), imdgo.WithAdvertiseAddr("a"))
		time.Sleep(10 * time.Second)
		wantWriters(t, c, job.Name)
		wantNotReady(t, a, "leads to another process")
		dns.set("a", pod(2))
		ok(t, a.Cache.Ready(ctx))
		wantWriters(t, c, a.Name)
		wantProblem(t, job, "entries_lost", "leads to another process")
		wantProblem(t, job, "settings_differ", "another process also has the address a:6701")
		c.Kill(job.Name)
	})
}

// A job has a listed name, and leads a cluster. Then the name server is right again, and the listed
// node takes the job's place. The listed node may have waited, or start only now.
func TestListedNodeReplacesItsNamesake(t *testing.T) {
	for _, list := range [][]string{{"a"}, {"a", "b"}, {"a", "b", "c"}} {
		for _, hasWaited := range []bool{false, true} {
			synctest.Test(t, func(t *testing.T) {
				dns := new(nameServer)
				dns.set("a", pod(1))
				dns.set("b", pod(2))
				dns.set("c", pod(3))
				c := imdgotest.NewCluster(t, 0, imdgotest.With(imdgo.WithMembers(list...), imdgo.WithResolver(dns)))
				job := c.Start(pod(1))
				c.Start(pod(2))
				c.Start(pod(3))
				c.WaitReady()
				time.Sleep(5 * time.Second)
				ok(t, job.Cache.Cluster().TransferLeadership(ctx, job.Cache.Stats().NodeID))
				ok(t, job.Cache.Set("k", "v"))
				if !hasWaited {
					dns.set("a", pod(4))
				}
				a := c.Start(pod(4), imdgo.WithAdvertiseAddr("a"))
				if hasWaited {
					time.Sleep(time.Minute)
					wantWriters(t, c, pod(1), pod(2), pod(3))
					dns.set("a", pod(4))
				}
				time.Sleep(10 * time.Second)
				wantWriters(t, c, pod(2), pod(3), pod(4))
				wantGet(t, "k", "v", a)
				c.Kill(job.Name)
			})
		}
	}
}

// The name of the only listed node leads to a namesake for a while. The node has a data directory,
// so it keeps its entries, and the namesake founds no cluster.
func TestNodeWithDataDirectoryOutlastsItsNamesake(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dns, dir := new(nameServer), t.TempDir()
		dns.set("a", pod(1))
		c := imdgotest.NewCluster(t, 0, imdgotest.With(imdgo.WithMembers("a"), imdgo.WithResolver(dns)))
		a := c.Start(pod(1), imdgo.WithDataDir(dir))
		c.WaitReady()
		ok(t, a.Cache.Set("k", "v"))
		dns.set("a", pod(2))
		job := c.Start(pod(2))
		time.Sleep(time.Minute)
		wantWriters(t, c, a.Name)
		dns.set("a", pod(1))
		time.Sleep(time.Minute)
		wantWriters(t, c, a.Name)
		wantGet(t, "k", "v", a)
		c.Kill(job.Name)
	})
}
