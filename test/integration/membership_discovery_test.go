package integration

import (
	"context"
	"log/slog"
	"math/rand/v2"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// The pods behind a headless service start together, before their DNS records are published.
func TestPodsBehindOneDNSNameBootstrapOneCluster(t *testing.T) {
	t.Parallel()
	for _, member := range []string{"dns:imdgo", "srv:_imdgo._tcp.imdgo"} {
		t.Run(member, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				dns := new(fakeResolver)
				c := imdgotest.NewCluster(t, 0,
					imdgotest.WithCacheOptions(imdgo.WithMembers(member), imdgo.WithResolver(dns),
						imdgo.WithMinInstances(3)))
				for i := range 3 {
					c.Start(pod(i))
				}
				time.Sleep(10 * time.Second)
				for _, n := range c.Nodes() {
					if leader := n.Cache.Stats().Leader; leader != "" {
						t.Errorf("%s has the leader %s before any name is published", n.Name, leader)
					}
				}
				dns.set("imdgo", pod(0), pod(1), pod(2))
				dns.mu.Lock()
				dns.services = map[string][]string{"_imdgo._tcp.imdgo": {pod(0), pod(1), pod(2)}}
				dns.mu.Unlock()
				c.WaitReady()
				if n := countClusters(t, c.Nodes()); n != 1 {
					t.Errorf("%d clusters", n)
				}
			})
		})
	}
}

// consulResolver responds with a random three of seven addresses, as Consul does.
type consulResolver struct {
	fakeResolver
	random *rand.Rand // guarded by mu
}

func (c *consulResolver) LookupNetIP(context.Context, string, string) (ips []netip.Addr, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, i := range c.random.Perm(7)[:3] {
		ips = append(ips, netip.MustParseAddr(pod(i)))
	}
	return ips, nil
}

func TestPartialDNSResponsesBootstrapOneCluster(t *testing.T) {
	testtier.Long(t)
	forEachSeed(t, 5, func(t *testing.T, random *rand.Rand) {
		dns := &consulResolver{random: random}
		c := imdgotest.NewCluster(t, 0,
			imdgotest.WithCacheOptions(imdgo.WithMembers("dns:shop.service.consul"), imdgo.WithResolver(dns),
				imdgo.WithMinInstances(7)))
		for i := range 7 {
			c.Start(pod(i))
		}
		start := time.Now()
		c.WaitReady()
		if took := time.Since(start); took > 10*time.Second {
			t.Errorf("bootstrap took %v", took)
		}
		if n := countClusters(t, c.Nodes()); n != 1 {
			t.Errorf("%d clusters", n)
		}
	})
}

// cnameResolver is a fakeResolver that also resolves canonical names.
type cnameResolver struct {
	fakeResolver
	queries chan string
}

func (c *cnameResolver) LookupCNAME(_ context.Context, host string) (string, error) {
	select {
	case c.queries <- host:
	default:
	}
	return host + ".example.com.", nil
}

func TestResolverIsQueriedForCanonicalNames(t *testing.T) {
	network := imdgotest.NewNet()
	defer func() { ok(t, network.Close()) }()
	for name, opts := range map[string][]imdgo.Option{
		"TCP":             nil,
		"another network": {imdgo.WithNetwork(network.Node("127.0.0.1"))},
	} {
		t.Run(name, func(t *testing.T) {
			dns := &cnameResolver{queries: make(chan string, 1)}
			newSingleNode(t, append(opts, imdgo.WithMembers("dns:shop"), imdgo.WithResolver(dns),
				imdgo.WithMinInstances(3), imdgo.WithBindAddr("127.0.0.1:0"))...)
			select {
			case host := <-dns.queries:
				if host != "shop" {
					t.Errorf("looked up the canonical name of %q, want shop", host)
				}
			case <-time.After(10 * time.Second):
				t.Error("no canonical name was looked up")
			}
		})
	}
}

// A service switches from a static seed list to DNS discovery in two rollouts. The first rollout configures
// both. Without it, old and new nodes would share no seed and mistake each other for a different service.
func TestMigrationFromSeedsToDNS(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		dns := new(fakeResolver)
		dns.set("cache", pod(1), pod(2), pod(3))
		c := imdgotest.NewCluster(t, 0, imdgotest.WithCacheOptions(imdgo.WithResolver(dns)))
		names := []string{"cache-1", "cache-2", "cache-3"}
		for i, name := range names {
			dns.set(name, pod(i+1))
		}
		for i := range names {
			c.Start(pod(i+1), imdgo.WithMembers(names...))
		}
		c.WaitReady()
		ok(t, c.Node(pod(1)).Cache.Set("k", "v"))
		for _, next := range [][]string{append(names, "dns:cache"), {"dns:cache"}} {
			for i := range names {
				c.Stop(pod(i + 1))
				c.Start(pod(i+1), imdgo.WithMembers(next...), imdgo.WithMinInstances(3))
				c.WaitReady()
			}
		}
		wantGet(t, "k", "v", c.Nodes()...)
	})
}

// Four pods are partitioned into two halves, neither of which is a majority.
func TestPartitionedPodsDoNotBootstrapTwoClusters(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		dns := new(fakeResolver)
		dns.set("imdgo", pod(0), pod(1), pod(2), pod(3))
		c := imdgotest.NewCluster(t, 0,
			imdgotest.WithCacheOptions(imdgo.WithMembers("dns:imdgo"), imdgo.WithResolver(dns),
				imdgo.WithMinInstances(4)))
		c.Partition([]string{pod(0), pod(1)}, []string{pod(2), pod(3)})
		for i := range 4 {
			c.Start(pod(i))
		}
		time.Sleep(time.Minute)
		for _, n := range c.Nodes() {
			if n.Cache.Stats().Leader != "" {
				t.Errorf("%s has a leader, although only two pods see each other", n.Name)
			}
		}
		c.Heal()
		c.WaitReady()
		if n := countClusters(t, c.Nodes()); n != 1 {
			t.Errorf("%d clusters", n)
		}
	})
}

// Any start order, with delays of up to a minute, yields exactly one cluster.
func TestDelayedPodsBootstrapOneCluster(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	for seed := range rounds(12) {
		synctest.Test(t, func(t *testing.T) {
			dns := new(fakeResolver)
			pods := 3 + seed%3
			minInstances := max(pods, 3+2*(seed%2)) // a quorum of 3 may need all pods
			c := imdgotest.NewCluster(t, 0,
				imdgotest.WithCacheOptions(imdgo.WithMembers("dns:imdgo"), imdgo.WithResolver(dns),
					imdgo.WithMinInstances(minInstances)))
			var published []string
			for i := range pods {
				p := pod((i*seed + i) % 250)
				c.Start(p)
				time.Sleep(time.Duration(seed*i*7%61) * time.Second)
				published = append(published, p)
				dns.set("imdgo", published...)
			}
			c.WaitReady()
			if n := countClusters(t, c.Nodes()); n != 1 {
				t.Errorf("seed %d: %d clusters of %d pods", seed, n, pods)
			}
		})
	}
}

// A plain host name with three addresses must not produce three clusters.
func TestSeedWithSeveralAddressesDoesNotBootstrap(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		dns := new(fakeResolver)
		dns.set("imdgo", pod(0), pod(1), pod(2))
		log := new(lockedBuffer)
		c := imdgotest.NewCluster(t, 0, imdgotest.WithCacheOptions(imdgo.WithMembers("imdgo"), imdgo.WithResolver(dns),
			imdgo.WithLogger(slog.New(slog.NewTextHandler(log, &slog.HandlerOptions{Level: slog.LevelWarn})))))
		for i := range 3 {
			c.Start(pod(i))
		}
		for _, n := range c.Nodes() {
			short, cancel := context.WithTimeout(ctx, 5*time.Second)
			err := n.Cache.WaitReady(short)
			cancel()
			wantErr(t, err, imdgo.ErrNoLeader)
			text := err.Error()
			if !strings.Contains(text, "dns:imdgo:6701") || !strings.Contains(text, "WithMinInstances") {
				t.Errorf("error does not suggest DNS mode: %v", err)
			}
		}
		if n := log.count("resolves to several nodes"); n != 3 {
			t.Errorf("%d warnings, want one on each node:\n%s", n, log)
		}
		for _, n := range c.Nodes() {
			c.Kill(n.Name)
		}
	})
}

func TestDualStackSeedIsOneNode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		dns := new(fakeResolver)
		dns.set("imdgo", pod(0), "fd00::1")
		c := imdgotest.NewCluster(t, 0, imdgotest.WithCacheOptions(imdgo.WithMembers("imdgo"), imdgo.WithResolver(dns)))
		ok(t, c.Start(pod(0)).Cache.WaitReady(ctx))
	})
}

func TestWaitReadyNamesMemberThatDoesNotResolve(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 0,
			imdgotest.WithCacheOptions(imdgo.WithMembers("later"), imdgo.WithResolver(new(fakeResolver))))
		n := c.Start(pod(0))
		short, cancel := context.WithTimeout(ctx, 5*time.Second)
		defer cancel()
		if err := n.Cache.WaitReady(short); err == nil || !strings.Contains(err.Error(), `"later:6701"`) {
			t.Errorf("the error does not name the member: %v", err)
		}
		c.Kill(n.Name)
	})
}

// A service that is not headless resolves to one address for all pods.
func TestWaitReadyReportsNonHeadlessService(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		dns := new(fakeResolver)
		dns.set("shop", "10.96.0.1")
		c := imdgotest.NewCluster(t, 0,
			imdgotest.WithCacheOptions(imdgo.WithMembers("dns:shop"), imdgo.WithResolver(dns),
				imdgo.WithMinInstances(3)))
		c.Start(pod(1))
		c.Start(pod(2))
		wantNotReady(t, c.Node(pod(1)), "10.96.0.1:6701", "must be headless")
		c.Kill(pod(1))
		c.Kill(pod(2))
	})
}

// A new pod waits for a leaderless cluster and reports it, even though no DNS record points to the pod.
func TestWaitReadyNamesClusterWithoutLeader(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		dns := new(fakeResolver)
		dns.set("shop", pod(1), pod(2))
		c := imdgotest.NewCluster(t, 0,
			imdgotest.WithCacheOptions(imdgo.WithMembers("dns:shop"), imdgo.WithResolver(dns),
				imdgo.WithMinInstances(3)))
		c.Start(pod(1))
		c.Start(pod(2))
		c.WaitReady()
		c.Kill(pod(2))
		c.Start(pod(3))
		wantNotReady(t, c.Node(pod(3)), "waiting for the cluster of "+pod(1)+":6701 to elect a leader")
		c.Start(pod(2))
		c.WaitReady()
	})
}

// Nodes with different settings warn once, on both sides. They bootstrap one cluster if a majority agrees.
func TestDifferentSettingsAreLoggedOnce(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		members []string
		option  imdgo.Option
		text    string
	}{
		"members": {pods(1, 3), imdgo.WithMembers(pods(1, 4)...), "pass the same seeds to WithMembers"},
		"minimum": {[]string{"dns:shop"}, imdgo.WithMinInstances(5), "use the same value for WithMinInstances"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				a := newAutoscaled(t)
				a.list(3)
				members := imdgo.WithMembers(test.members...)
				a.Start(pod(1), members)
				a.Start(pod(2), members)
				a.Start(pod(3), members, test.option)
				a.WaitReady() // different settings alone do not make WaitReady fail
				time.Sleep(3 * time.Second)
				if n := a.log.count(test.text); n < 2 || n > 4 { // each side of one or two pairs of nodes warns once
					t.Errorf("%d warnings:\n%s", n, a.log.String())
				}
			})
		})
	}
}

func TestClusterFormsWithAMajorityOfTheMinimum(t *testing.T) {
	t.Parallel()
	for minimum, quorum := range map[int]int{1: 1, 2: 2, 3: 2, 4: 3, 5: 3} {
		for running := max(quorum-1, 1); running <= quorum; running++ {
			synctest.Test(t, func(t *testing.T) {
				a := newAutoscaled(t)
				a.list(running)
				for _, name := range pods(1, running) {
					a.Start(name, imdgo.WithMinInstances(minimum))
					defer a.Kill(name)
				}
				err := a.Node(pod(1)).Cache.WaitReady(ctxWithin(30 * time.Second))
				if (err == nil) != (running == quorum) {
					t.Errorf("%d of at least %d instances: WaitReady = %v", running, minimum, err)
				}
			})
		}
	}
}

func TestSameOptionsRunInProductionAndOnALaptop(t *testing.T) {
	t.Parallel()
	options := func(members, secret string) []imdgo.Option {
		return []imdgo.Option{imdgo.WithMembers(members), imdgo.WithSecret(secret), imdgo.WithMinInstances(9)}
	}
	synctest.Test(t, func(t *testing.T) {
		ok(t, newSingleNode(t, options("", "")...).Set("k", 1))

		production := options("n1, n2:6701,n3,", "the secret of the tests, which protects nothing")
		c := imdgotest.NewCluster(t, 3, imdgotest.WithCacheOptions(production...))
		wantResults(t, result(countClusters(t, c.Nodes())), "1")
	})
}

func TestMinInstancesAboveTheLengthOfAListHasNoEffect(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 2, imdgotest.WithManualStart())
		c.Start("n1", imdgo.WithMinInstances(9))
		c.Start("n2", imdgo.WithMinInstances(2))
		c.WaitReady()
		sessions := open[string, int](t, c.Node("n1").Cache, "m", imdgo.Authoritative())
		ok(t, sessions.Set(ctx, "k", 1))
		time.Sleep(time.Minute)
		for _, n := range c.Nodes() {
			if problems := n.Cache.Cluster().Problems(); len(problems) > 0 {
				t.Errorf("%s reports %v", n.Name, problems)
			}
		}

		c.Isolate("n2")
		defer c.Heal()
		time.Sleep(2 * authoritativeStaleness)
		wantResults(t, result(sessions.Get("k")), "1 true")
	})
}

// A second process advertises the address of n1.
func TestDuplicateAddressIsLoggedOnBothSides(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		log := new(lockedBuffer)
		c := imdgotest.NewCluster(t, 2,
			imdgotest.WithCacheOptions(imdgo.WithLogger(slog.New(slog.NewTextHandler(log,
				&slog.HandlerOptions{Level: slog.LevelWarn})))))
		duplicate := c.Start("n9", imdgo.WithAdvertiseAddr("n1"))
		time.Sleep(3 * time.Second)
		c.Kill(duplicate.Name)
		if n := log.count("another process also has the address n1:6701"); n != 2 {
			t.Errorf("%d warnings, want 2:\n%s", n, log)
		}
		c.WaitReady()
	})
}

func TestNodeThatTheLeaderCannotDialIsToldWhy(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := newDeployment(t, 3)
		for i, addr := range []string{"1.0.0.1:6701", "172.18.0.3:6701"} { // the lower address opens the connection
			wantNotReady(t, d.Start(pod(4+i), imdgo.WithAdvertiseAddr(addr)), addr, "WithAdvertiseAddr")
			d.Kill(pod(4 + i))
		}
	})
}
