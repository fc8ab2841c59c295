package integration

// This file tests that what an instance finds in its first seconds does not decide the rest of its life.

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
)

// A site is a network with a DNS server. Unlike in an [imdgotest.Cluster], each process has its own options.
type site struct {
	*imdgotest.Net
	t   *testing.T
	dns *fakeResolver
	log lockedBuffer // the warnings and errors of all processes
}

// runSite runs test in parallel with others, and in a synctest bubble.
func runSite(t *testing.T, name string, test func(*testing.T, *site)) {
	t.Run(name, func(t *testing.T) {
		t.Parallel()
		synctest.Test(t, func(t *testing.T) {
			s := &site{Net: imdgotest.NewNet(), t: t, dns: new(fakeResolver)}
			t.Cleanup(func() { ok(t, s.Close()) })
			test(t, s)
		})
	})
}

// start starts a process on the machine with the given address.
func (s *site) start(ip string, opts ...imdgo.Option) *imdgo.Cache {
	s.t.Helper()
	s.Revive(ip)
	log := slog.New(slog.NewTextHandler(&s.log, &slog.HandlerOptions{Level: slog.LevelWarn}))
	defaults := []imdgo.Option{imdgo.WithNetwork(s.Node(ip)), imdgo.WithResolver(s.dns), imdgo.WithBindAddr(ip),
		imdgo.WithMemoryBytes(16 << 20), imdgo.WithLogger(log)}
	c, err := imdgo.New(append(defaults, opts...)...)
	ok(s.t, err)
	s.t.Cleanup(func() { _ = c.Close() }) // it may have lost its cluster
	return c
}

// startPods starts a pod behind the DNS name "shop" at each address. If network is not nil, it wraps theirs.
func (s *site) startPods(ips []string, replicas int, network func(*imdgotest.NodeNet) imdgo.Network) []*imdgo.Cache {
	s.t.Helper()
	var pods []*imdgo.Cache
	for _, ip := range ips {
		opts := []imdgo.Option{imdgo.WithMembers("dns:shop"), imdgo.WithMinInstances(replicas)}
		if network != nil {
			opts = append(opts, imdgo.WithNetwork(network(s.Node(ip))))
		}
		pods = append(pods, s.start(ip, opts...))
	}
	return pods
}

// A policyNetwork refuses the connections to some hosts until a network policy admits its pod.
type policyNetwork struct {
	*imdgotest.NodeNet
	protected []string
	admitted  time.Time
}

func (n policyNetwork) Dial(ctx context.Context, addr string) (net.Conn, error) {
	host, _, _ := net.SplitHostPort(addr)
	if slices.Contains(n.protected, host) && time.Now().Before(n.admitted) {
		return nil, &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}
	}
	return n.NodeNet.Dial(ctx, addr)
}

func TestNewPodsJoinAlthoughTheyAreRefusedAtFirst(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct{ old, new []string }{
		"rollout of one pod": {[]string{pod(1)}, []string{pod(2)}},
		"three pods to five": {[]string{pod(1), pod(2), pod(3)}, []string{pod(4), pod(5)}},
	} {
		runSite(t, name, func(t *testing.T, s *site) {
			s.dns.set("shop", tt.old...)
			ok(t, s.startPods(tt.old, len(tt.old), nil)[0].Set("session", "Ada"))
			s.dns.set("shop", slices.Concat(tt.old, tt.new)...)
			admitted := time.Now().Add(7 * time.Second)
			policy := func(n *imdgotest.NodeNet) imdgo.Network { return policyNetwork{n, tt.old, admitted} }
			for i, c := range s.startPods(tt.new, len(tt.old), policy) {
				ok(t, c.WaitReady(ctx))
				if _, found := c.Get("session"); !found {
					t.Errorf("%s is ready without the session; its leader is %s", tt.new[i], c.Stats().Leader)
				}
			}
		})
	}
}

// A job with the labels of the service is listed in DNS, and never listens. A service that passes no deadline to
// WaitReady must still start, or it would be restarted forever.
func TestClusterFormsInTimeBesideAnAddressThatAlwaysRefuses(t *testing.T) {
	t.Parallel()
	for _, ips := range [][]string{{pod(1)}, {pod(1), pod(2)}} {
		runSite(t, fmt.Sprint(len(ips), " pods"), func(t *testing.T, s *site) {
			s.dns.set("shop", append([]string{pod(9)}, ips...)...)
			s.Kill(pod(9))
			deadline := ctxWithin(10 * time.Second)
			for _, c := range s.startPods(ips, len(ips), nil) {
				ok(t, c.WaitReady(deadline))
			}
		})
	}
}

// One of two machines is down, and the service on the other starts to serve after WaitReady has failed.
func TestCallsFailFastWithoutACluster(t *testing.T) {
	t.Parallel()
	members := imdgo.WithMembers(pod(1), pod(2))
	for timeout, limit := range map[time.Duration]time.Duration{
		500 * time.Millisecond: 10 * time.Second,
		20 * time.Second:       20 * time.Second,
	} {
		runSite(t, timeout.String(), func(t *testing.T, s *site) {
			c := s.start(pod(1), members, imdgo.WithTimeout(timeout))
			start := time.Now()
			replicated := open[string, int](t, c, "replicated")
			wantErrText(t, replicated.Set(ctxWithin(time.Hour), "k", 1), "found no cluster")
			wantResults(t, time.Since(start).String(), limit.String())

			for _, m := range []mapOf[int]{replicated, openPartitioned[int](t, c, "partitioned")} {
				for name, call := range callsNeedingLeader(m, "k") {
					wantErrText(t, fmt.Errorf("%s: %w", name, call()), "found no cluster")
				}
			}
			wantErr(t, replicated.Set(ctx, "k", 1), imdgo.ErrNoLeader)
			wantResults(t, time.Since(start).String(), limit.String())

			s.start(pod(2), members)
			ok(t, c.WaitReady(ctxWithin(time.Minute)))
			ok(t, replicated.Set(ctx, "k", 1))
		})
	}
	runSite(t, "after it has abandoned one", func(t *testing.T, s *site) {
		members := imdgo.WithMembers(pod(1), pod(2), pod(3))
		survivor := s.start(pod(1), members)
		s.start(pod(2), members)
		s.start(pod(3), members)
		ok(t, survivor.WaitReady(ctx))
		time.Sleep(3 * time.Second)
		for _, ip := range []string{pod(2), pod(3)} { // another deployment takes over their addresses
			s.Kill(ip)
			s.start(ip, members, imdgo.WithClusterName("other"))
		}
		time.Sleep(time.Minute)
		wantFasterThan(t, 0, func() { wantErrText(t, survivor.Set("k", 1), "found no cluster") })
	})
}

// A short timeout is meant for requests, and says nothing about how long a cluster takes to form.
func TestFirstWriteWaitsForTheCluster(t *testing.T) {
	runSite(t, "", func(t *testing.T, s *site) {
		members := imdgo.WithMembers(pod(1), pod(2))
		m := open[string, int](t, s.start(pod(1), members, imdgo.WithTimeout(500*time.Millisecond)), "m")
		time.Sleep(time.Second)
		result := make(chan error, 1)
		go func() { result <- m.Set(ctxWithin(time.Minute), "k", 1) }()
		time.Sleep(2 * time.Second)
		s.start(pod(2), members)
		ok(t, <-result)
	})
}

// The third instance cannot reach the others for its first 30 s, and changes a row after its calls fail fast.
func TestInvalidationBeforeJoiningIsNotLost(t *testing.T) {
	runSite(t, "", func(t *testing.T, s *site) {
		members := imdgo.WithMembers(pod(1), pod(2), pod(3))
		first := s.start(pod(1), members)
		s.start(pod(2), members)
		ok(t, first.WaitReady(ctx))
		s.Isolate(pod(3))
		third := s.start(pod(3), members)
		maps := []mapOf[int]{open[string, int](t, first, "prices"), open[string, int](t, third, "prices")}
		wantPrice := func(price int) {
			t.Helper()
			for _, m := range maps {
				wantLoad(t, m, "tea", loadValue(price), price)
			}
		}
		time.Sleep(20 * time.Second)
		wantPrice(3)
		ok(t, maps[1].Invalidate(ctx, "tea"))
		time.Sleep(10 * time.Second)
		s.Heal()
		ok(t, third.WaitReady(ctx))
		time.Sleep(2 * time.Second)
		wantPrice(4)
	})
}

// The third of three listed machines starts before DNS has its name, or while the name has a previous address.
func TestMemberVotesOnceItsNameResolves(t *testing.T) {
	t.Parallel()
	for name, record := range map[string][]string{"missing": nil, "stale": {pod(9)}} {
		runSite(t, name, func(t *testing.T, s *site) {
			members := imdgo.WithMembers("app1", "app2", "app3")
			s.dns.set("app1", pod(1))
			s.dns.set("app2", pod(2))
			s.dns.set("app3", record...)
			first := s.start(pod(1), members)
			s.start(pod(2), members)
			ok(t, s.start(pod(3), members).WaitReady(ctx))
			time.Sleep(10 * time.Second)
			s.dns.set("app3", pod(3))
			time.Sleep(10 * time.Second)

			s.Kill(pod(2))
			time.Sleep(2 * time.Second)
			ok(t, first.Set("k", "v"))
		})
	}
}

// A podResolver is the DNS view of a pod in the namespace "prod".
type podResolver struct {
	*fakeResolver
	latency time.Duration
	from    time.Time // until then, it has a cached response that the name does not exist
}

func (r podResolver) LookupNetIP(ctx context.Context, network, host string) ([]netip.Addr, error) {
	time.Sleep(r.latency)
	if time.Now().Before(r.from) {
		return nil, &net.DNSError{Err: "no such host", Name: host, IsNotFound: true}
	}
	return r.fakeResolver.LookupNetIP(ctx, network, host)
}

func (r podResolver) LookupCNAME(ctx context.Context, host string) (string, error) {
	_, err := r.LookupNetIP(ctx, "ip", host)
	return host + ".prod.svc.cluster.local.", err
}

// Replicas start together, and one is contacted before it has resolved its seeds.
func TestEqualSeedsCauseNoWarning(t *testing.T) {
	t.Parallel()
	for _, clusterName := range []string{"", "shop"} {
		for name, tt := range map[string]struct{ latency, negativeTTL time.Duration }{
			"slow lookup":   {latency: 200 * time.Millisecond},
			"failed lookup": {negativeTTL: 3 * time.Second},
		} {
			runSite(t, clusterName+"/"+name, func(t *testing.T, s *site) {
				s.dns.set("shop", pod(1), pod(2))
				late := podResolver{s.dns, tt.latency, time.Now().Add(tt.negativeTTL)}
				var ready sync.WaitGroup
				for i, r := range []podResolver{{fakeResolver: s.dns}, late} {
					c := s.start(pod(i+1), imdgo.WithMembers("dns:shop"), imdgo.WithMinInstances(3),
						imdgo.WithClusterName(clusterName), imdgo.WithResolver(r))
					ready.Go(func() { wantResults(t, result(c.WaitReady(ctx)), "<nil>") })
				}
				ready.Wait()
				wantResults(t, s.log.String(), "")
			})
		}
	}
}

// A lateQualifier resolves addresses at once, but cannot qualify a name at first.
type lateQualifier struct {
	*fakeResolver
	from time.Time
}

func (r lateQualifier) LookupCNAME(ctx context.Context, host string) (string, error) {
	return podResolver{fakeResolver: r.fakeResolver, from: r.from}.LookupCNAME(ctx, host)
}

// Until the new pod has qualified the name, it cannot tell its own service from one in another namespace.
func TestNewPodDoesNotIgnoreAPeerWhoseSeedsMayBeItsOwn(t *testing.T) {
	runSite(t, "", func(t *testing.T, s *site) {
		start := func(ip string, delay time.Duration) *imdgo.Cache {
			return s.start(ip, imdgo.WithMembers("dns:shop"), imdgo.WithMinInstances(1),
				imdgo.WithResolver(lateQualifier{s.dns, time.Now().Add(delay)}))
		}
		s.dns.set("shop", pod(1))
		ok(t, start(pod(1), 0).Set("session", "Ada"))
		s.dns.set("shop", pod(1), pod(2))
		c := start(pod(2), 20*time.Second)
		ok(t, c.WaitReady(ctxWithin(time.Minute)))
		wantResults(t, result(c.Get("session")), result("Ada", true))
	})
}

// A cache without members cannot miss a write, however long a debugger or a sleeping laptop has stopped it.
func TestLocalCacheIsCurrentAfterAPause(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		clock := imdgotest.NewClock()
		c := newSingleNode(t, imdgo.WithClock(clock.Node("laptop")))
		sessions := open[string, string](t, c, "sessions", imdgo.MaxStaleness(5*time.Second), imdgo.TTL(24*time.Hour))
		ok(t, sessions.Set(ctx, "token", "Ada"))
		for _, pause := range []time.Duration{10 * time.Second, time.Hour} {
			time.Sleep(3 * time.Second)
			clock.Jump("laptop", pause)
			wantResults(t, result(sessions.Get("token")), result("Ada", true))
			wantLoad(t, sessions, "token", loadValue("reloaded"), "Ada")
		}
	})
}

// A wildcardNetwork can listen only on all interfaces.
type wildcardNetwork struct{ *imdgotest.NodeNet }

func (n wildcardNetwork) Listen(addr string) (net.Listener, error) {
	if addr != ":6701" {
		return nil, syscall.EADDRNOTAVAIL
	}
	return n.NodeNet.Listen(addr)
}

func TestAdvertisedAddressWithoutBindAddress(t *testing.T) {
	runSite(t, "", func(t *testing.T, s *site) {
		s.dns.set("debian", "127.0.1.1")
		s.dns.set("public", "192.0.2.1")
		network := wildcardNetwork{s.Node("debian")}
		start := func(opts ...imdgo.Option) (*imdgo.Cache, error) {
			return imdgo.New(append(opts, imdgo.WithNetwork(network), imdgo.WithResolver(s.dns))...)
		}
		c, err := start(imdgo.WithMembers("debian", "public"), imdgo.WithAdvertiseAddr("debian"))
		ok(t, err)
		ok(t, c.Close())

		_, err = start(imdgo.WithMembers("public"), imdgo.WithAdvertiseAddr("public"))
		wantErrText(t, err, "behind NAT, set WithBindAddr to a local address in addition to WithAdvertiseAddr")
		_, err = start(imdgo.WithMembers("public"))
		for _, option := range []string{"WithBindAddr", "WithAdvertiseAddr", "WithClientMode"} {
			wantErrText(t, err, option)
		}
	})
}
