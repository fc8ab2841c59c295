package integration

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http/httptest"
	"os"
	"runtime/pprof"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/admin"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/testutil/testca"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
	"github.com/inelpandzic/imdgo/internal/transport"
)

// openIn opens the map under test in any cache. Each entry has its key as a tag.
func openIn(t *testing.T, s *fixture, cache *imdgo.Cache) mapOf[string] {
	t.Helper()
	tags := imdgo.TagsFunc(func(key, _ string) []string { return []string{key} })
	if s.partitioned {
		return openPartitioned[string](t, cache, s.name, tags)
	}
	return open[string, string](t, cache, s.name, tags)
}

// clientRemovals returns the five ways in which a client can remove the key "k".
func clientRemovals(client *imdgo.Cache, m mapOf[string]) map[string]func() error {
	return map[string]func() error{
		"Invalidate":     func() error { return m.Invalidate(ctx, "k") },
		"InvalidateAll":  func() error { return m.InvalidateAll(ctx) },
		"InvalidateTags": func() error { return client.InvalidateTags(ctx, "k") },
		"Delete":         func() error { return m.Delete(ctx, "k") },
		"Clear":          func() error { return m.Clear(ctx) },
	}
}

// wantServed checks what GetOrLoad returns for the key "k" on each node, while the database holds row.
func wantServed(t *testing.T, s *fixture, row, want string, nodes ...*imdgotest.Node) {
	t.Helper()
	if s.partitioned {
		time.Sleep(20 * time.Millisecond) // no invalidation waits for the followers of a partition
	}
	for _, n := range nodes {
		got, err := openIn(t, s, n.Cache).GetOrLoad(ctx, "k", loadValue(row))
		if got != want || err != nil {
			t.Errorf("%s: GetOrLoad = %q, %v, want %q", n.Name, got, err, want)
		}
	}
}

// cacheOldValue stores "old" under the key "k" on all nodes.
func cacheOldValue(t *testing.T, s *fixture) {
	t.Helper()
	ok(t, openIn(t, s, s.Leader().Cache).Set(ctx, "k", "old"))
	ok(t, s.Converged(ctx))
	wantServed(t, s, "new", "old", s.Nodes()...)
}

func TestClientRemovals(t *testing.T) {
	t.Parallel()
	forEachKind(t, "wait for the members", func(t *testing.T, s *fixture) {
		s.start(t)
		relay, far := s.Followers()[0], s.Followers()[1]
		if !s.partitioned {
			s.Delay(s.Leader().Name, far.Name, farDelay)
		}
		client := newClient(t, s.Cluster, imdgo.WithMembers(relay.Name))
		for name, remove := range clientRemovals(client, openIn(t, s, client)) {
			cacheOldValue(t, s)
			ok(t, remove())
			wantServed(t, s, name, name, far, relay, s.Leader())
		}
	})
	forEachKind(t, "may be large", func(t *testing.T, s *fixture) {
		s.start(t)
		member := openIn(t, s, s.Leader().Cache)
		keys := []string{strings.Repeat("\xff", 64<<10)}
		for i := range 2100 {
			keys = append(keys, fmt.Sprint(i))
		}
		values := map[string]string{"k": "old"}
		for _, key := range keys {
			values[key] = "old"
		}
		client := newClient(t, s.Cluster)
		for _, remove := range []func(context.Context, ...string) error{openIn(t, s, client).Invalidate,
			client.InvalidateTags} {
			ok(t, member.SetMany(ctx, values))
			ok(t, remove(ctx, keys...))
			wantServed(t, s, "new", "old", s.Leader())
			for _, key := range keys {
				_, err := member.GetEntry(ctx, key)
				wantErr(t, err, imdgo.ErrNotFound)
			}
		}
	})
	forEachKind(t, "discard the first load of a map", func(t *testing.T, s *fixture) {
		s.start(t)
		m := openIn(t, s, newClient(t, s.Cluster))
		ok(t, m.InvalidateAll(ctx))
		cluster := s.Leader().Cache.Cluster()
		if len(cluster.Maps())+len(cluster.Partitions()) > 0 {
			t.Errorf("the client has created %v and %v", cluster.Maps(), cluster.Partitions())
		}
		_, err := openIn(t, s, s.Node("n3").Cache).GetOrLoad(ctx, "k", func(context.Context, string) (string, error) {
			return "old", m.Invalidate(ctx, "k")
		})
		ok(t, err)
		wantServed(t, s, "new", "new", s.Node("n3"), s.Node("n1"))
	})
	forEachKind(t, "report a wrong type", func(t *testing.T, s *fixture) {
		s.start(t)
		cacheOldValue(t, s)
		wantErr(t, open[int, string](t, newClient(t, s.Cluster), s.name).Invalidate(ctx, 1), imdgo.ErrMapMismatch)
		otherKind := &fixture{name: s.name, partitioned: !s.partitioned}
		err := openIn(t, otherKind, newClient(t, s.Cluster)).InvalidateAll(ctx)
		wantErr(t, err, imdgo.ErrMapMismatch)
		wantErrText(t, err, "open it with")
		wantServed(t, s, "new", "old", s.Nodes()...)
	})
}

func TestClientRoutesByPartitionKey(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		member, err := imdgo.OpenPartitionedMap[groupedKey, int](c.Leader().Cache, "m")
		ok(t, err)
		client, err := imdgo.OpenPartitionedMap[groupedKey, int](newClient(t, c), "m")
		ok(t, err)
		for _, key := range []groupedKey{"a1", "a2", "b1", "c1"} {
			ok(t, member.Set(ctx, key, 1))
			ok(t, client.Invalidate(ctx, key))
			_, err := member.GetEntry(ctx, key, imdgo.Linearizable)
			wantErr(t, err, imdgo.ErrNotFound)
		}
	})
}

func TestClientDuringFaults(t *testing.T) {
	t.Parallel()
	// Each fault returns the node that it has taken out.
	for name, fault := range map[string]func(s *fixture) string{
		"the leader is lost": func(s *fixture) string {
			leader := s.Leader().Name
			s.Isolate(leader)
			return leader
		},
		"the first address refuses": func(s *fixture) string {
			s.Kill("n1")
			return "n1"
		},
		"the first address drops packets": func(s *fixture) string {
			s.Isolate("n1")
			return "n1"
		},
		"the first member reaches only the client": func(s *fixture) string {
			s.Cut("n1", "n2")
			s.Cut("n1", "n3")
			return "n1"
		},
	} {
		forEachKind(t, name, func(t *testing.T, s *fixture) {
			s.start(t)
			cacheOldValue(t, s)
			lost := fault(s)
			m := openIn(t, s, newClient(t, s.Cluster))
			ok(t, m.Invalidate(ctx, "k"))
			others := slices.DeleteFunc(s.Nodes(), func(n *imdgotest.Node) bool { return n.Name == lost })
			wantServed(t, s, "new", "new", others...)

			start := time.Now()
			ok(t, m.Invalidate(ctx, "k"))
			if took := time.Since(start); took > 100*time.Millisecond {
				t.Errorf("the next call took %v", took)
			}
			s.Heal()
		})
	}
	forEachKind(t, "no quorum", func(t *testing.T, s *fixture) {
		s.start(t)
		cacheOldValue(t, s)
		s.Isolate("n2")
		s.Isolate("n3")
		time.Sleep(2 * time.Second)
		client := newClient(t, s.Cluster, imdgo.WithTimeout(time.Second))
		for name, remove := range clientRemovals(client, openIn(t, s, client)) {
			start := time.Now()
			wantErr(t, remove(), imdgo.ErrTimeout, imdgo.ErrNoLeader)
			if took := time.Since(start); took != time.Second {
				t.Errorf("%s gave up after %v, want 1s", name, took)
			}
		}
		wantErr(t, client.WaitReady(ctx), imdgo.ErrTimeout, imdgo.ErrNoLeader)
		if n := pendingCount(s.Node("n1")); n != 0 {
			t.Errorf("the member has queued %d invalidations", n)
		}

		time.AfterFunc(2*time.Second, s.Heal)
		patient, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		ok(t, openIn(t, s, client).Invalidate(patient, "k"))
		ok(t, s.Converged(ctx))
		wantServed(t, s, "new", "new", s.Nodes()...)
	})
	// Close ends the relay's wait for the reader, which must not count as a confirmation.
	runFar(t, "the relay closes", 5, func(t *testing.T, c *farCluster) {
		ok(t, c.on(c.writer, imdgo.WaitForAll()).Set(ctx, "k", 1))
		c.Delay(c.leader, c.reader, 200*time.Millisecond)
		m := open[string, int](t, newClient(t, c.Cluster, imdgo.WithMembers(c.writer)), "m")
		var closing sync.WaitGroup
		defer closing.Wait()
		closing.Go(func() {
			time.Sleep(10 * time.Millisecond)
			c.Stop(c.writer)
		})
		wantErr(t, m.Invalidate(ctx, "k"), imdgo.ErrUnknownOutcome)
	})
}

func TestClientWithShortTimeout(t *testing.T) {
	t.Parallel()
	for name, fault := range map[string]func(c *imdgotest.Cluster){
		"slow links": func(c *imdgotest.Cluster) {
			for _, node := range threeNodes {
				c.Delay("job", node, 200*time.Millisecond)
			}
		},
		"the first address drops packets": func(c *imdgotest.Cluster) { c.Cut("job", "n1") },
		"the first member hangs":          func(c *imdgotest.Cluster) { c.Cut("n1", "n2") },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := imdgotest.NewCluster(t, 3)
				ok(t, c.Leader().Cache.Cluster().TransferLeadership(ctx, "n2"))
				fault(c)
				ok(t, newClient(t, c, imdgo.WithTimeout(1600*time.Millisecond)).Delete("k"))
				c.Heal()
			})
		})
	}
}

// A portForward connects every dial to one address.
type portForward struct {
	imdgo.Network
	to string
}

func (p portForward) Dial(ctx context.Context, _ string) (net.Conn, error) {
	return p.Network.Dial(ctx, p.to)
}

func TestClientAuthentication(t *testing.T) {
	testtier.Standard(t)
	t.Parallel()
	wantRejected := func(t *testing.T, client *imdgo.Cache, reason string) {
		t.Helper()
		for _, err := range []error{client.WaitReady(ctx), client.Delete("k")} {
			wantErr(t, err, imdgo.ErrRejected)
			wantErrText(t, err, reason)
		}
	}
	wantAccepted := func(t *testing.T, c *imdgotest.Cluster, client *imdgo.Cache) {
		t.Helper()
		ok(t, c.Leader().Cache.Set("k", "old"))
		ok(t, client.WaitReady(ctx))
		ok(t, client.Delete("k"))
		wantGet(t, "k", nil, c.Nodes()...)
	}
	synctest.Test(t, func(t *testing.T) {
		secret := imdgo.WithSecret(strings.Repeat("0123456789", 4))
		c := imdgotest.NewCluster(t, 3, imdgotest.WithCacheOptions(secret))
		forward := imdgo.WithNetwork(portForward{c.Net().Node("laptop"), "n2:6701"})
		wantAccepted(t, c, newClient(t, c, secret, forward, imdgo.WithMembers("localhost:9000")))
		wantRejected(t, newClient(t, c, imdgo.WithSecret(strings.Repeat("abcdefghij", 4))), "secret")
		c.Cut("job", "n1") // a dead address does not hide the reason
		wantRejected(t, newClient(t, c), "WithSecret")
		wantRejected(t, newClient(t, c, secret, imdgo.WithClusterName("other")), "cluster name")
	})
	synctest.Test(t, func(t *testing.T) {
		ca := testca.New("cluster")
		c := imdgotest.NewCluster(t, 3, imdgotest.WithCacheOptions(imdgo.WithTLS(ca.Config(threeNodes...))))
		wantAccepted(t, c, newClient(t, c, imdgo.WithTLS(ca.Config("job"))))
		stranger := testca.New("other").Config("job")
		stranger.RootCAs = ca.Config("job").RootCAs
		wantRejected(t, newClient(t, c, imdgo.WithTLS(stranger)), "certificate")
	})
}

func TestClientFollowsDNS(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		c.Start(pod(1))
		dns := new(fakeResolver)
		client := newClient(t, c, imdgo.WithMembers("dns:cache"), imdgo.WithResolver(dns))
		wantErrText(t, client.WaitReady(ctx), `resolving member "dns:cache`)
		time.AfterFunc(time.Second, func() { dns.set("cache", pod(1)) })
		ok(t, client.Delete("k"))
	})
}

func TestClientNeedsAListedMember(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		client := newClient(t, c, imdgo.WithMembers("n1"))
		ok(t, client.Delete("k"))
		c.Stop("n1")
		ok(t, newClient(t, c).Delete("k"))
		wantErr(t, client.Delete("k"), imdgo.ErrTimeout)
		c.Start("n1")
		c.WaitReady()
		ok(t, client.Delete("k"))
	})
}

// A command shares the options and the host of a member.
func TestClientBesideAMember(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		host := c.Net().Node("n1")
		shared := []imdgo.Option{imdgo.WithMembers(threeNodes...), imdgo.WithNetwork(host),
			imdgo.WithBindAddr("n1:6701"), imdgo.WithAdvertiseAddr("n1:6701"), imdgo.WithMemoryBytes(1 << 20)}
		_, err := imdgo.New(shared...)
		wantErrText(t, err, "WithClientMode")

		ok(t, mapOn[int](t, c, "n1", "m").SetMany(ctx, map[string]int{"a": 1, "b": 2, "k": 3}))
		describe := func() string {
			time.Sleep(3 * time.Second) // for the reports of the members
			cache := c.Node("n1").Cache
			stats := cache.Stats()
			return fmt.Sprintln(stats.NodeID, stats.Term, stats.BudgetBytes, len(cache.Cluster().Members()),
				cache.Cluster().Problems(), cache.Cluster().Maps()[0].MaxEntries)
		}
		before := describe()
		dir := t.TempDir()
		m := open[string, int](t, newClient(t, c, append(shared, imdgo.WithDataDir(dir))...), "m", imdgo.MaxEntries(1))
		var callers sync.WaitGroup
		for range 4 * transport.MaxClients {
			callers.Go(func() {
				if err := m.Invalidate(ctx, "k"); err != nil {
					t.Error(err)
				}
			})
		}
		callers.Wait()
		files, err := os.ReadDir(dir)
		wantResults(t, describe(), before, result(len(files), err), "0 <nil>",
			result(mapOn[int](t, c, "n1", "m").Len()), "2")
	})
}

func TestClientServesNothingElse(t *testing.T) {
	t.Parallel()
	_, err := imdgo.New(imdgo.WithClientMode())
	wantErr(t, err, imdgo.ErrInvalid)

	forEachKind(t, "maps", func(t *testing.T, s *fixture) {
		s.start(t)
		cacheOldValue(t, s)
		client := newClient(t, s.Cluster)
		m := openIn(t, s, client)
		wantResults(t, result(m.GetOrLoad(ctx, "k", loadValue("a"))), "a<nil>",
			result(m.GetOrLoad(ctx, "k", loadValue("b"))), "b<nil>")
		var noContext context.Context
		_, err := m.GetOrLoad(noContext, "k", loadValue("c"))
		wantErr(t, err, imdgo.ErrInvalid)
		results := callAllMethods(ctx, m, "other")
		for _, name := range []string{"GetOrLoad", "GetOrLoadMany", "Invalidate", "InvalidateAll", "Delete", "Clear"} {
			ok(t, results[name])
			delete(results, name)
		}
		wantErrors(t, results, "", errors.ErrUnsupported)

		s.Isolate("job")
		time.AfterFunc(time.Second, func() { ok(t, client.Close()) })
		for _, remove := range clientRemovals(client, m) { // the first is running when the client closes
			wantErr(t, remove(), imdgo.ErrClosed)
		}
	})

	client := newSingleNode(t, imdgo.WithClientMode(), imdgo.WithMembers("127.0.0.1:1"))
	m := open[string, int](t, client, "m", imdgo.MaxStaleness(time.Second), imdgo.MaxIdle(time.Hour))
	p := openPartitioned[int](t, client, "p")
	cluster := client.Cluster()
	errOf := func(_ any, err error) error { return err }
	results := map[string]error{
		"Set": client.Set("k", 1), "Readable": client.Readable(), "Leave": client.Leave(ctx),
		"Drop": cluster.Drop(ctx, "m"), "Remove": cluster.Remove(ctx, "n1"), "Recover": cluster.Recover(ctx),
		"TransferLeadership": cluster.TransferLeadership(ctx, ""), "Verify": errOf(cluster.Verify(ctx)),
		"Increment": errOf(m.Increment(ctx, "k", 1)), "Get": errOf(p.Get(ctx, "k")), "Len": errOf(p.Len(ctx)),
		"GetMany": errOf(p.GetMany(ctx, "k")), "TTL": errOf(p.TTL(ctx, "k")), "Watch": nil, "Snapshot": nil, "All": nil,
	}
	for _, err := range m.Watch(ctx) {
		results["Watch"] = err
	}
	for _, err := range m.Snapshot(ctx) {
		results["Snapshot"] = err
	}
	for _, err := range p.All(ctx) {
		results["All"] = err
	}
	wantErrors(t, results, "", errors.ErrUnsupported)
	wantResults(t, result(m.Get("k")), "0 false", result(m.TTL("k")), "0s false", result(m.Len()), "0",
		result(client.Stats().ClusterName), "default", result(len(cluster.Metrics()) > 0), "true",
		result(cluster.Members(), cluster.Maps(), len(cluster.Problems())), "[] [] 1")
	wantErrText(t, results["Set"], "client mode")

	// Shared startup code may also mount the management API.
	response := httptest.NewRecorder()
	api := admin.Handler(client, admin.WithoutAuth())
	api.ServeHTTP(response, httptest.NewRequest("GET", "http://localhost/metrics", nil))
	wantResults(t, result(response.Code), "200")
}

// countGoroutines counts the stacks in a dump. runtime.NumGoroutine may include goroutines that have just exited.
// Idle goroutines are those that wait for reuse.
func countGoroutines(t *testing.T) (busy, idle int) {
	var stacks strings.Builder
	ok(t, pprof.Lookup("goroutine").WriteTo(&stacks, 2))
	idle = strings.Count(stacks.String(), "panics.(*Group).nextJob(")
	return strings.Count("\n"+stacks.String(), "\ngoroutine ") - idle, idle
}

// This test is not parallel, because it measures the whole process.
func TestClientsLeaveNothingBehind(t *testing.T) {
	testtier.Long(t)
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		ok(t, openPartitioned[int](t, c.Leader().Cache, "p").Set(ctx, "k", 1))
		countLoads := func() (loads int) {
			for _, n := range c.Nodes() {
				m := open[int, int](t, n.Cache, "m")
				for key := range 100 {
					_, err := m.GetOrLoad(ctx, key, func(context.Context, int) (int, error) {
						loads++
						return 0, nil
					})
					ok(t, err)
				}
				ok(t, c.Converged(ctx))
			}
			return loads
		}
		measure := func() (busy, idle int, state string) {
			time.Sleep(70 * time.Second) // a lost member would have caused reloads by now
			synctest.Wait()
			busy, idle = countGoroutines(t)
			for _, n := range c.Nodes() {
				cluster := n.Cache.Cluster()
				state += fmt.Sprintln(len(cluster.Members()), len(cluster.Maps()), cluster.Problems(),
					strings.Count(fmt.Sprint(cluster.Metrics()), "unknown-map"))
			}
			return busy, idle, state
		}
		countLoads()
		busyBefore, idleBefore, stateBefore := measure()
		for i := range 1000 {
			client := newClient(t, c)
			ok(t, open[int, int](t, client, "m").Invalidate(ctx, i%10))
			ok(t, openPartitioned[int](t, client, fmt.Sprint("unknown-map", i)).Invalidate(ctx, "k"))
		}
		busy, idle, state := measure()
		if busy > busyBefore {
			t.Errorf("%d busy goroutines, want at most %d", busy, busyBefore)
		}
		const reused = 3 * 4 // each member keeps up to four for a kind of work that only the clients have caused
		if idle > idleBefore+reused {
			t.Errorf("%d idle goroutines, want at most %d", idle, idleBefore+reused)
		}
		wantResults(t, state, stateBefore, result(countLoads()), "10")
	})
}

// The recipe for commands calls WaitReady before it changes the database.
func TestClientIsNotReadyWithoutAQuorum(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		client := newClient(t, c)
		c.Kill("n2")
		ok(t, client.WaitReady(ctx))
		c.Kill("n3")
		wantErr(t, client.WaitReady(ctx), imdgo.ErrNoLeader)

		c.Restart("n1") // it has yet to notice that it has no leader
		if client.WaitReady(ctxWithin(500*time.Millisecond)) == nil {
			t.Error("the client is ready, although its only member has no cluster")
		}
		c.Start("n2")
		ok(t, client.WaitReady(ctx))
	})
}
