package integration

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// wantWriters checks that exactly the named nodes accept writes, and that they are one cluster.
func wantWriters(t *testing.T, c *imdgotest.Cluster, names ...string) {
	t.Helper()
	all := writableClusters(t, c)
	if len(all) != 1 || !slices.Equal(slices.Sorted(slices.Values(all[0])), names) {
		t.Fatalf("writable clusters = %v, want only %v", all, names)
	}
}

// In this file, a job is a process that runs with the service's settings but is not one of its seeds, such
// as a batch job. If a stale DNS record resolves a seed's name to the job's address, the job assumes that
// name.
//
// Here, the only seed node has moved, its DNS record is stale, and a job uses its old address.
func TestJobAssumesOnlySeedName(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		dns := new(fakeResolver)
		dns.set("a", pod(1))
		c := imdgotest.NewCluster(t, 0, imdgotest.WithCacheOptions(imdgo.WithMembers("a"), imdgo.WithResolver(dns)))
		job, a := c.Start(pod(1)), c.Start(pod(2), imdgo.WithAdvertiseAddr("a"))
		time.Sleep(10 * time.Second)
		wantWriters(t, c, job.Name)
		wantNotReady(t, a, "resolves to another process")
		dns.set("a", pod(2))
		ok(t, a.Cache.WaitReady(ctx))
		wantWriters(t, c, a.Name)
		wantProblem(t, job, "entries_lost", "resolves to another process")
		wantProblem(t, job, "config_mismatch", "another process also has the address a:6701")
		c.Kill(job.Name)
	})
}

// A job has assumed a seed's name and leads a cluster. Once DNS is corrected, the real seed node replaces
// the job, whether it has been waiting or starts only then.
func TestSeedNodeReplacesDuplicate(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	for _, seeds := range [][]string{{"a"}, {"a", "b"}, {"a", "b", "c"}} {
		for _, hasWaited := range []bool{false, true} {
			synctest.Test(t, func(t *testing.T) {
				dns := new(fakeResolver)
				dns.set("a", pod(1))
				dns.set("b", pod(2))
				dns.set("c", pod(3))
				c := imdgotest.NewCluster(t, 0,
					imdgotest.WithCacheOptions(imdgo.WithMembers(seeds...), imdgo.WithResolver(dns)))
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

// The only seed's name temporarily resolves to another process. The seed node keeps its entries because it
// uses a data directory, and the other process does not bootstrap a cluster.
func TestNodeWithDataDirectoryOutlastsDuplicate(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		dns, dir := new(fakeResolver), t.TempDir()
		dns.set("a", pod(1))
		c := imdgotest.NewCluster(t, 0, imdgotest.WithCacheOptions(imdgo.WithMembers("a"), imdgo.WithResolver(dns)))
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

// The seed is the name of a service with one container, which is then scaled out.
func TestNodeKeepsSeedNameAfterScaleOut(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		dns := new(fakeResolver)
		dns.set("app", pod(1))
		c := imdgotest.NewCluster(t, 0, imdgotest.WithCacheOptions(imdgo.WithMembers("app"), imdgo.WithResolver(dns)))
		first := c.Start(pod(1))
		c.WaitReady()
		ok(t, first.Cache.Set("k", "v"))
		id, second := first.Cache.Stats().NodeID, c.Start(pod(2))
		c.WaitReady()
		dns.set("app", pod(2), pod(1))
		time.Sleep(time.Minute)
		wantGet(t, "k", "v", first, second)
		wantResults(t, first.Cache.Stats().NodeID, id)
	})
}

// srvResolver returns a resolver for a service whose SRV records contain one host name per pod, its "long
// name". Each pod advertises a different name for itself, its "short name"; see startPod.
func srvResolver(count int) *fakeResolver {
	dns := &fakeResolver{services: map[string][]string{}}
	for i := 1; i <= count; i++ {
		dns.services["shop"] = append(dns.services["shop"], fmt.Sprintf("node-%d.shop.svc", i))
		dns.set(fmt.Sprintf("node-%d.shop.svc", i), pod(i))
	}
	return dns
}

// startPod starts pod i at addr under its short name.
func startPod(c *imdgotest.Cluster, dns *fakeResolver, i int, addr string) *imdgotest.Node {
	short := fmt.Sprintf("node-%d.shop", i)
	dns.set(short, addr)
	dns.set(short+".svc", addr)
	return c.Start(addr, imdgo.WithAdvertiseAddr(short))
}

// A job has assumed the long name of the only pod and bootstrapped a cluster. That name then resolves to
// the pod, which also bootstraps a cluster because its own name is not a duplicate.
func TestJobAssumesLongNameOfOnlyPod(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		dns := srvResolver(1)
		c := imdgotest.NewCluster(t, 0, imdgotest.WithCacheOptions(
			imdgo.WithMembers("srv:shop"), imdgo.WithMinInstances(1), imdgo.WithResolver(dns)))
		job := c.Start(pod(1))
		c.WaitReady()
		a := startPod(c, dns, 1, pod(2))
		ok(t, a.Cache.WaitReady(ctx))
		wantWriters(t, c, a.Name)
		c.Kill(job.Name)
	})
}

// A job has assumed a pod's long name and is a voter. It dies together with a second voter. The two pods
// start and bootstrap a cluster. The job's name now resolves to a process with a different name, so the
// last voter must not wait for the job.
func TestLastVoterAbandonsJobWithPodName(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		dns := srvResolver(3)
		c := imdgotest.NewCluster(t, 0, imdgotest.WithCacheOptions(
			imdgo.WithMembers("srv:shop"), imdgo.WithMinInstances(3), imdgo.WithResolver(dns),
			imdgo.WithDeadMemberTimeout(15*time.Second)))
		startPod(c, dns, 1, pod(1))
		c.Start(pod(2))
		startPod(c, dns, 3, pod(3))
		c.WaitReady()
		time.Sleep(5 * time.Second)
		c.Kill(pod(1))
		c.Kill(pod(2))
		startPod(c, dns, 1, pod(1))
		startPod(c, dns, 2, pod(4))
		time.Sleep(time.Minute)
		wantWriters(t, c, pod(1), pod(3), pod(4))
	})
}

// A job has assumed a pod's long name and is the leader. The pod starts under its short name. It can join
// only if another member leads, because the leader's name resolves to the pod itself.
func TestJobWithPodNameTransfersLeadership(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		dns := srvResolver(3)
		c := imdgotest.NewCluster(t, 0, imdgotest.WithCacheOptions(
			imdgo.WithMembers("srv:shop"), imdgo.WithMinInstances(3), imdgo.WithResolver(dns)))
		job := c.Start(pod(1))
		startPod(c, dns, 2, pod(2))
		startPod(c, dns, 3, pod(3))
		c.WaitReady()
		time.Sleep(10 * time.Second)
		ok(t, job.Cache.Cluster().TransferLeadership(ctx, job.Cache.Stats().NodeID))
		ok(t, job.Cache.Set("k", "v"))
		a := startPod(c, dns, 1, pod(4))
		ok(t, waitReady(c, 20*time.Second, a.Name))
		wantGet(t, "k", "v", a)
		c.Kill(job.Name)
	})
}

// One of two voters is a job that has assumed a pod's long name. The job exits, and the pod starts under
// its short name. The other voter needs the pod for a recovery quorum, but knows it only by the job's name.
func TestLastVoterFindsPodByJobName(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		dns := srvResolver(2)
		c := imdgotest.NewCluster(t, 0, imdgotest.WithCacheOptions(
			imdgo.WithMembers("srv:shop"), imdgo.WithMinInstances(3), imdgo.WithResolver(dns),
			imdgo.WithDeadMemberTimeout(15*time.Second)))
		job, b := c.Start(pod(1)), startPod(c, dns, 2, pod(2))
		c.WaitReady()
		ok(t, b.Cache.Set("k", "v"))
		c.Kill(job.Name)
		a := startPod(c, dns, 1, pod(3))
		ok(t, waitReady(c, time.Minute, a.Name, b.Name))
		wantGet(t, "k", "v", a, b)
	})
}
