package integration

import (
	"bytes"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// fillDirectory runs a single node on a new data directory, and sets "k" to "v" in a replicated and a partitioned map.
func fillDirectory(t *testing.T, opts ...imdgo.Option) (dir string) {
	t.Helper()
	dir = t.TempDir()
	c, m := openDirectory(t, dir, opts...)
	ok(t, c.Set("k", "v"))
	ok(t, m.Set(ctx, "k", "v"))
	ok(t, c.Close())
	return dir
}

func openDirectory(t *testing.T, dir string, opts ...imdgo.Option) (*imdgo.Cache,
	*imdgo.PartitionedMap[string, string]) {
	t.Helper()
	c := newSingleNode(t, append(opts, imdgo.WithDataDir(dir), imdgo.WithPartitionCount(8))...)
	ok(t, c.WaitReady(ctx))
	m, err := imdgo.OpenPartitionedMap[string, string](c, "partitioned")
	ok(t, err)
	return c, m
}

// wantDirectoryResumes checks that a node finds the entries of [fillDirectory] in dir.
func wantDirectoryResumes(t *testing.T, dir string, opts ...imdgo.Option) {
	t.Helper()
	c, m := openDirectory(t, dir, opts...)
	if got, _ := c.Get("k"); got != "v" {
		t.Errorf("the replicated entry is %v, want v", got)
	}
	if got, err := m.GetEntry(ctx, "k", imdgo.Linearizable); got.Value != "v" {
		t.Errorf("the partitioned entry is %q, %v; want v", got.Value, err)
	}
}

// wantDirectoryRejected checks that New fails with the given advice, and changes no file of [fillDirectory].
func wantDirectoryRejected(t *testing.T, dir, advice string, opts ...imdgo.Option) {
	t.Helper()
	names, before := readFiles(t, dir)
	if !slices.ContainsFunc(names, func(name string) bool { return strings.HasPrefix(name, "partitions/") }) {
		t.Fatalf("the directory holds no partition: %q", names)
	}
	c, err := imdgo.New(append(opts, imdgo.WithDataDir(dir))...)
	if err == nil {
		ok(t, c.Close())
		t.Fatalf("New succeeded, want the advice %q", advice)
	}
	if !strings.Contains(err.Error(), dir) || !strings.Contains(err.Error(), advice) {
		t.Errorf("New = %v, want the directory's path and %q", err, advice)
	}
	if _, after := readFiles(t, dir); !maps.EqualFunc(before, after, bytes.Equal) {
		t.Error("New changed the directory that it rejected")
	}
}

// listenAt returns the options of a single node on a network of its own.
func listenAt(t *testing.T, host, port string) []imdgo.Option {
	network := imdgotest.NewCluster(t, 0).Net().Node(host)
	return []imdgo.Option{imdgo.WithNetwork(network), imdgo.WithBindAddr(host + ":" + port), imdgo.WithInsecure()}
}

func TestDataDirectoryBelongsToOneAddress(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		dir := fillDirectory(t, listenAt(t, "a", "6701")...)
		const advice = `WithAdvertiseAddr("a:6701"), or remove the directory`
		wantDirectoryRejected(t, dir, advice, listenAt(t, "b", "6701")...)
		wantDirectoryRejected(t, dir, advice, listenAt(t, "a", "6702")...)
		wantDirectoryRejected(t, dir, advice)
		wantDirectoryResumes(t, dir, listenAt(t, "a", "6701")...)
	})
}

func TestDataDirectoryOfCacheWithoutPort(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		dir := fillDirectory(t)
		wantDirectoryRejected(t, dir, "omit WithMembers, WithBindAddr and", listenAt(t, "a", "6701")...)
		elsewhere := t.TempDir()
		ok(t, os.CopyFS(elsewhere, os.DirFS(dir)))
		wantDirectoryResumes(t, elsewhere)
	})
}

// Leave empties the directory, and loses no entry, even of a partition that has no other replica.
func TestDataDirectoryServesAnotherAddressAfterLeave(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3, imdgotest.WithDataDirs(dir),
			imdgotest.WithCacheOptions(imdgo.WithReplicationFactor(1), imdgo.WithPartitionCount(8)))
		ok(t, c.Leader().Cache.Set("k", "v"))
		m, err := imdgo.OpenPartitionedMap[int, int](c.Node("n1").Cache, "partitioned")
		ok(t, err)
		const keys = 50
		for key := range keys {
			ok(t, m.Set(ctx, key, key))
		}
		ok(t, c.Node("n3").Cache.Leave(ctx))
		n4 := c.Start("n4", imdgo.WithDataDir(filepath.Join(dir, "n3")))
		ok(t, n4.Cache.WaitReady(ctx))
		wantGet(t, "k", "v", n4)
		for key := range keys {
			_, err := m.GetEntry(ctx, key, imdgo.Linearizable)
			ok(t, err)
		}
	})
}

// statefulSet runs the pods a, b and c, which keep their host names and data directories, but not their IP addresses.
type statefulSet struct {
	*imdgotest.Cluster
	dns fakeResolver
	dir string
}

// publish sets the DNS records of the three pods.
func (s *statefulSet) publish(a, b, c string) {
	s.dns.set("a", a)
	s.dns.set("b", b)
	s.dns.set("c", c)
	s.dns.set("shop", a, b, c)
}

func (s *statefulSet) start(host, ip string) *imdgotest.Node {
	return s.Start(ip, imdgo.WithAdvertiseAddr(host), imdgo.WithDataDir(filepath.Join(s.dir, host)))
}

func (s *statefulSet) nodeIDs() (ids []string) {
	for _, n := range s.Nodes() {
		ids = append(ids, n.Cache.Stats().NodeID)
	}
	slices.Sort(ids)
	return ids
}

// DNS is stale for a minute, during which a pod's host name may lead to another node. No pod counts as lost.
func TestHostNameKeepsDataDirectoryAtNewIPAddress(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	const staleFor = time.Minute
	for name, restart := range map[string]func(*statefulSet){
		"one pod": func(s *statefulSet) {
			s.Kill(pod(1))
			s.start("a", pod(4))
			time.Sleep(staleFor)
			s.publish(pod(4), pod(2), pod(3))
		},
		"all pods, at each other's addresses": func(s *statefulSet) {
			for _, n := range s.Nodes() {
				s.Kill(n.Name)
			}
			s.start("a", pod(2))
			s.start("b", pod(3))
			s.start("c", pod(1))
			time.Sleep(staleFor)
			s.publish(pod(2), pod(3), pod(1))
		},
		"two pods, whose addresses pass to another deployment": func(s *statefulSet) {
			for _, ip := range pods(1, 2) {
				s.Kill(ip)
				s.Start(ip, imdgo.WithClusterName("staging"), imdgo.WithMembers(pods(1, 2)...))
			}
			s.start("a", pod(4))
			s.start("b", pod(5))
			time.Sleep(staleFor)
			s.publish(pod(4), pod(5), pod(3))
			s.Kill(pod(1))
			s.Kill(pod(2))
		},
	} {
		for _, seeds := range []string{"a b c", "dns:shop"} {
			t.Run(name+", seeds "+seeds, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					s := &statefulSet{dir: t.TempDir()}
					s.Cluster = imdgotest.NewCluster(t, 0, imdgotest.WithCacheOptions(imdgo.WithResolver(&s.dns),
						imdgo.WithMembers(strings.Fields(seeds)...), imdgo.WithMinInstances(3),
						imdgo.WithClusterName("shop")))
					s.publish(pod(1), pod(2), pod(3))
					s.start("a", pod(1))
					s.start("b", pod(2))
					s.start("c", pod(3))
					s.WaitReady()
					ok(t, s.Leader().Cache.Set("k", "v"))
					before := s.nodeIDs()

					restart(s)
					s.WaitReady()
					wantGet(t, "k", "v", s.Nodes()...)
					if after := s.nodeIDs(); !slices.Equal(after, before) {
						t.Errorf("the node IDs changed from %q to %q", before, after)
					}
				})
			})
		}
	}
}
