package rpc

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo/internal/transport"
)

// addressedConn is a connection whose remote side has an IP address.
type addressedConn struct{ net.Conn }

func (addressedConn) RemoteAddr() net.Addr {
	return net.TCPAddrFromAddrPort(netip.MustParseAddrPort("10.0.0.2:1"))
}

var errNoSuchHost = errors.New("no such host")

func noSuchHost(context.Context) error { return errNoSuchHost }

// sight connects a to b, and then lets each dial of the name of b fail. It counts the dials of the IP address of b.
func sight(t *testing.T, n *network, fail func(context.Context) error) (a, b *testNode, dials *atomic.Int32) {
	var isMissing atomic.Bool
	dials = new(atomic.Int32)
	a = n.add(t, "a:1", func(cfg *Config) {
		dial := func(transfer bool) (net.Conn, transport.Incarnation, error) {
			nc, remote, err := n.dial(cfg.Self, "b:1", transfer)
			return addressedConn{nc}, remote, err
		}
		cfg.Dial = func(ctx context.Context, _ string, transfer bool) (net.Conn, transport.Incarnation, error) {
			if isMissing.Load() {
				return nil, 0, fail(ctx)
			}
			return dial(transfer)
		}
		cfg.DialAt = func(ctx context.Context, _, _ string, transfer bool) (net.Conn, transport.Incarnation, error) {
			dials.Add(1)
			if err := ctx.Err(); err != nil {
				return nil, 0, err
			}
			return dial(transfer)
		}
	})
	b = n.add(t, "b:1")
	if err := a.Ping(t.Context(), "b:1"); err != nil {
		t.Fatal(err)
	}
	isMissing.Store(true)
	return a, b, dials
}

func TestSightingReachesNode(t *testing.T) {
	inBubble(t, func(t *testing.T, n *network) {
		a, b, _ := sight(t, n, noSuchHost)
		n.breakAll()
		synctest.Wait()
		if err := a.Ping(t.Context(), "b:1"); err != nil {
			t.Errorf("Ping() = %v, want nil", err)
		}
		to := Recipient{Incarnation: b.incarnation}
		if _, err := a.Transfer(t.Context(), "b:1", to, nil, bytes.NewReader(nil), 0); err != nil {
			t.Errorf("Transfer() = %v, want nil", err)
		}
		if _, err := a.Identify(t.Context(), "b:1"); err == nil {
			t.Error("Identify() = nil, but a sighting must not prove where a name leads")
		}
	})
}

// a and b have never been connected, and the name of b leads nowhere. Only a may open their connection.
func TestSightingDialsBackOnlyMembers(t *testing.T) {
	for _, isMember := range []bool{false, true} {
		inBubble(t, func(t *testing.T, n *network) {
			a := n.add(t, "a:1", func(cfg *Config) {
				cfg.IsMember = func(transport.NodeID) bool { return isMember }
				cfg.Dial = func(context.Context, string, bool) (net.Conn, transport.Incarnation, error) {
					return nil, 0, errNoSuchHost
				}
				cfg.DialAt = func(_ context.Context, to, _ string, _ bool) (net.Conn, transport.Incarnation, error) {
					nc, remote, err := n.dial(cfg.Self, to, false)
					return addressedConn{nc}, remote, err
				}
			})
			b := n.add(t, "b:1", func(cfg *Config) {
				cfg.Dial = func(context.Context, string, bool) (net.Conn, transport.Incarnation, error) {
					near, far := net.Pipe()
					go a.Serve(addressedConn{far}, cfg.Self)
					return near, a.incarnation, nil
				}
			})
			if err := b.Ping(t.Context(), "a:1"); (err == nil) != isMember {
				t.Errorf("member = %t: Ping() = %v", isMember, err)
			}
		})
	}
}

// Pods with host names come and go around a member that stays.
func TestSightingOfPeerOutlastsOthers(t *testing.T) {
	inBubble(t, func(t *testing.T, n *network) {
		a, _, _ := sight(t, n, noSuchHost)
		for i := range 2 * maxSightings {
			a.recordDialed(addressedConn{}, fmt.Sprintf("pod%d:1", i), 1)
		}
		if got := len(a.sightings); got > maxSightings {
			t.Errorf("the pool holds %d sightings, want at most %d", got, maxSightings)
		}
		n.breakAll()
		synctest.Wait()
		if err := a.Ping(t.Context(), "b:1"); err != nil {
			t.Errorf("Ping() = %v, want nil", err)
		}
	})
}

func TestSightingIsForgotten(t *testing.T) {
	for _, isReused := range []bool{false, true} {
		inBubble(t, func(t *testing.T, n *network) {
			a, b, dials := sight(t, n, noSuchHost)
			b.Close()
			wait := peerTTL + time.Second
			if isReused {
				n.add(t, "b:1")
				wait = 0
			}
			for _, pause := range []time.Duration{time.Second, wait, time.Second, time.Second} {
				time.Sleep(pause)
				synctest.Wait()
				dials.Store(0)
				if err := a.Ping(t.Context(), "b:1"); err == nil {
					t.Fatal("Ping() = nil, want an error")
				}
				synctest.Wait()
			}
			if got := dials.Load(); got != 0 {
				t.Errorf("reused = %t: got %d more dials of the sighting, want 0", isReused, got)
			}
		})
	}
}

// The name leads to an address at which dials time out, as that of a deleted machine does.
func TestTransferOutlastsSilentName(t *testing.T) {
	inBubble(t, func(t *testing.T, n *network) {
		a, b, _ := sight(t, n, func(ctx context.Context) error {
			<-ctx.Done()
			return ctx.Err()
		})
		to := Recipient{Incarnation: b.incarnation}
		if _, err := a.Transfer(t.Context(), "b:1", to, nil, bytes.NewReader(nil), 0); err != nil {
			t.Errorf("Transfer() = %v, want nil", err)
		}
	})
}

func TestTransferReportsErrorOfName(t *testing.T) {
	inBubble(t, func(t *testing.T, n *network) {
		a, b, _ := sight(t, n, noSuchHost)
		b.Close()
		to := Recipient{Incarnation: b.incarnation}
		if _, err := a.Transfer(t.Context(), "b:1", to, nil, bytes.NewReader(nil), 0); !errors.Is(err, errNoSuchHost) {
			t.Errorf("Transfer() = %v, want %v", err, errNoSuchHost)
		}
	})
}

// One lookup fails in a healthy cluster. Then c prompts b twice to dial back: at its sighting, and at its name.
func TestSightingLeavesDialBackToName(t *testing.T) {
	inBubble(t, func(t *testing.T, n *network) {
		var isMissing, isSlow atomic.Bool
		dial := func(from transport.Incarnation, to string) (net.Conn, transport.Incarnation, error) {
			nc, remote, err := n.dial(from, to, false)
			return addressedConn{nc}, remote, err
		}
		n.add(t, "b:1", func(cfg *Config) {
			cfg.Dial = func(_ context.Context, to string, _ bool) (net.Conn, transport.Incarnation, error) {
				if isSlow.Load() {
					time.Sleep(100 * time.Millisecond)
				}
				return dial(cfg.Self, to)
			}
		})
		c := n.add(t, "c:1", func(cfg *Config) {
			cfg.Dial = func(_ context.Context, to string, _ bool) (net.Conn, transport.Incarnation, error) {
				if isMissing.Swap(false) {
					return nil, 0, errNoSuchHost
				}
				return dial(cfg.Self, to)
			}
			cfg.DialAt = func(_ context.Context, to, _ string, _ bool) (net.Conn, transport.Incarnation, error) {
				return dial(cfg.Self, to)
			}
		})
		if err := c.Ping(t.Context(), "b:1"); err != nil {
			t.Fatal(err)
		}
		isMissing.Store(true)
		isSlow.Store(true)
		n.breakAll()
		synctest.Wait()
		_ = c.Ping(t.Context(), "b:1") // fails with the lookup
		synctest.Wait()
		if err := c.Ping(t.Context(), "b:1"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(2 * helloTimeout)
		if err := c.DialBackError(); err != nil {
			t.Errorf("DialBackError() = %v, although the nodes are connected", err)
		}
	})
}
