package discovery

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/wait"
)

// slowServer is a resolver that responds after a delay, and a network that dials by it. Only the name "missing" does
// not exist, and only 192.0.2.1:6701 accepts connections.
type slowServer struct {
	transport.Network // nil, because nothing listens

	delay   time.Duration
	linger  time.Duration // how long a lookup runs after its context is done
	running atomic.Int32
}

func (s *slowServer) respond(ctx context.Context, name string) error {
	s.running.Add(1)
	defer s.running.Add(-1)
	wait.Sleep(ctx, s.delay)
	switch err := ctx.Err(); {
	case errors.Is(err, context.Canceled):
		time.Sleep(s.linger)
		return &net.DNSError{UnwrapErr: err}
	case err != nil:
		return &net.DNSError{UnwrapErr: err, IsTimeout: true}
	case name == "missing":
		return notFound(name)
	case name == "panic":
		panic("the application's resolver has a bug")
	}
	return nil
}

func (s *slowServer) LookupNetIP(ctx context.Context, _, host string) ([]netip.Addr, error) {
	if err := s.respond(ctx, host); err != nil {
		return nil, err
	}
	return []netip.Addr{netip.MustParseAddr("::ffff:192.0.2.1")}, nil
}

func (s *slowServer) LookupSRV(ctx context.Context, _, _, name string) (string, []*net.SRV, error) {
	if err := s.respond(ctx, name); err != nil {
		return "", nil, err
	}
	return name + ".test.", []*net.SRV{{Target: "a.test.", Port: 6701}, {Target: "b.test.", Port: 6701}}, nil
}

func (s *slowServer) LookupCNAME(ctx context.Context, host string) (string, error) {
	if err := s.respond(ctx, host); err != nil {
		return "", err
	}
	return host + ".test.", nil
}

func (s *slowServer) Dial(ctx context.Context, addr string) (net.Conn, error) {
	host, port, _ := net.SplitHostPort(addr)
	if host != "192.0.2.1" {
		if err := s.respond(ctx, host); err != nil {
			return nil, &net.OpError{Op: "dial", Err: err}
		}
	}
	if port != "6701" {
		return nil, syscall.ECONNREFUSED
	}
	conn, _ := net.Pipe()
	return conn, nil
}

// withSlowDNS runs test in virtual time, with a name server that takes 5 s.
func withSlowDNS(t *testing.T, test func(*testing.T, *SystemDNS, *slowServer)) {
	synctest.Test(t, func(t *testing.T) {
		server := &slowServer{delay: 5 * time.Second}
		dns := newSystemDNS(server, server)
		defer dns.Close()
		test(t, dns, server)
	})
}

// dialBriefly dials with a timeout of one second, as a node does.
func dialBriefly(dns *SystemDNS, addr string) error {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	conn, err := dns.Dial(ctx, addr)
	if err != nil {
		return err
	}
	return conn.Close()
}

func wantRunning(t *testing.T, server *slowServer, want int32) {
	t.Helper()
	synctest.Wait()
	if got := server.running.Load(); got != want {
		t.Errorf("%d lookups are running, want %d", got, want)
	}
}

func TestSlowAnswerLastsTwiceAsLongAsItsLookup(t *testing.T) {
	withSlowDNS(t, func(t *testing.T, dns *SystemDNS, _ *slowServer) {
		start := time.Now()
		for _, step := range []struct {
			at       time.Duration
			connects bool
		}{
			{0, false}, // the lookup in the background runs from 1 s to 6 s
			{4 * time.Second, false},
			{6100 * time.Millisecond, true},
			{15900 * time.Millisecond, true},
			{16100 * time.Millisecond, false},
			{22200 * time.Millisecond, true},
		} {
			time.Sleep(time.Until(start.Add(step.at)))
			if err := dialBriefly(dns, "a:6701"); (err == nil) != step.connects {
				t.Errorf("at %v, Dial returns %v; want a connection: %t", step.at, err, step.connects)
			}
		}
		if err := dialBriefly(dns, "a:1"); !errors.Is(err, syscall.ECONNREFUSED) {
			t.Errorf("Dial of a closed port returns %v, want the refusal", err)
		}
	})
}

func TestSeedsResolveWithSlowDNS(t *testing.T) {
	for seed, want := range map[string]struct {
		name      string
		addresses int
	}{
		"dns:shop:6701": {"dns:shop.test:6701", 1},
		"srv:shop":      {"srv:shop.test", 2},
	} {
		withSlowDNS(t, func(t *testing.T, dns *SystemDNS, _ *slowServer) {
			seeds := NewSeeds(Host{Resolver: dns}, []string{seed})
			for start := time.Now(); time.Since(start) < 16*time.Second; time.Sleep(300 * time.Millisecond) {
				seeds.Addresses(t.Context(), 0)
			}
			if len(seeds.Known()) != want.addresses || seeds.Names()[0] != want.name {
				t.Errorf("%s resolves to %q as %q, want %+v", seed, seeds.Known(), seeds.Names(), want)
			}
		})
	}
}

func TestConcurrentTimeoutsShareOneLookup(t *testing.T) {
	withSlowDNS(t, func(t *testing.T, dns *SystemDNS, server *slowServer) {
		failures := make(chan error)
		for range 10 {
			go func() { failures <- dialBriefly(dns, "a:6701") }()
		}
		for range 10 {
			if err := <-failures; !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("Dial returns %v, want a timeout", err)
			}
		}
		wantRunning(t, server, 1)
	})
}

func TestQuickDNSIsNotCached(t *testing.T) {
	withSlowDNS(t, func(t *testing.T, dns *SystemDNS, server *slowServer) {
		server.delay = time.Millisecond
		for _, host := range []string{"a", "a", "missing"} {
			start := time.Now()
			_, err := dns.LookupNetIP(t.Context(), "ip", host)
			if isNotFound(err) != (host == "missing") || time.Since(start) != server.delay {
				t.Errorf("the lookup of %s returns %v after %v", host, err, time.Since(start))
			}
			wantRunning(t, server, 0)
		}
	})
}

func TestFailedSlowLookupIsRepeated(t *testing.T) {
	for _, test := range []struct {
		host  string
		delay time.Duration
	}{{"missing", 5 * time.Second}, {"panic", 5 * time.Second}, {"a", time.Hour}} {
		withSlowDNS(t, func(t *testing.T, dns *SystemDNS, server *slowServer) {
			server.delay = test.delay
			for range 2 {
				if err := dialBriefly(dns, test.host+":6701"); !isLookupTimeout(err) {
					t.Errorf("%+v: Dial returns %v, want a timeout", test, err)
				}
				wantRunning(t, server, 1)
				time.Sleep(min(test.delay, slowLookupTimeout))
				wantRunning(t, server, 0)
			}
		})
	}
}

func TestCloseWaitsForSlowLookups(t *testing.T) {
	for _, linger := range []time.Duration{0, time.Second, time.Hour} {
		withSlowDNS(t, func(t *testing.T, dns *SystemDNS, server *slowServer) {
			server.linger = linger
			if dialBriefly(dns, "a:6701") == nil {
				t.Fatal("the first dial has succeeded")
			}
			start := time.Now()
			dns.Close()
			if got, want := time.Since(start), min(linger, canceledLookupTimeout); got != want {
				t.Errorf("Close took %v, want %v", got, want)
			}
			time.Sleep(linger)
			if dialBriefly(dns, "b:6701") == nil {
				t.Error("the dial after Close has succeeded")
			}
			wantRunning(t, server, 0)
		})
	}
}

func TestOnlyCancellationClosesTheResolversSocket(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := interruptible(&net.Resolver{Dial: func(context.Context, string, string) (net.Conn, error) {
			conn, _ := net.Pipe()
			return conn, nil
		}})
		for _, isCanceled := range []bool{false, true} {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			conn, err := r.Dial(ctx, "udp", "192.0.2.53:53")
			if err != nil {
				t.Fatal(err)
			}
			if isCanceled {
				cancel()
			}
			time.Sleep(2 * time.Second)
			if err := conn.SetDeadline(time.Time{}); (err != nil) != isCanceled {
				t.Errorf("canceled: %t, but the socket returns %v", isCanceled, err)
			}
		}
	})
}
