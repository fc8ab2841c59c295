package rpc

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
	"github.com/inelpandzic/imdgo/internal/transport"
)

// slowConn writes at a limited rate.
type slowConn struct {
	net.Conn
	rate int // bytes per second
}

func (c slowConn) Write(b []byte) (n int, err error) {
	for n < len(b) && err == nil {
		part := b[n:min(n+16<<10, len(b))]
		time.Sleep(time.Duration(len(part)) * time.Second / time.Duration(c.rate))
		_, err = c.Conn.Write(part)
		n += len(part)
	}
	return n, err
}

// The health check must not close a connection over a slow link (2 Mbit/s) that loses nothing.
func TestSlowLinkIsNotBroken(t *testing.T) {
	inBubble(t, func(t *testing.T, n *network) {
		a := n.add(t, "a", func(c *Config) {
			dial := c.Dial
			c.Dial = func(ctx context.Context, addr string, transfer bool) (net.Conn, transport.Incarnation, error) {
				nc, remote, err := dial(ctx, addr, transfer)
				return slowConn{nc, 2e6 / 8}, remote, err
			}
		})
		n.add(t, "b")
		var calls sync.WaitGroup
		for range 4 {
			calls.Go(func() {
				if _, err := a.Call(t.Context(), "b", Recipient{}, Bytes(make([]byte, MaxBody))); err != nil {
					t.Error(err)
				}
			})
		}
		calls.Wait()
		if dials := n.dials.Load(); dials != 1 {
			t.Errorf("%d connections, want 1", dials)
		}
	})
}

// losePower makes the current connections drop all data, without notifying either side.
func (n *network) losePower() {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, c := range n.conns {
		c.(*testConn).dropped.Store(true)
	}
}

// A node loses power and restarts. Its peer is idle, and does not notice that the connection is dead. With
// a data directory, the incarnation stays the same.
func TestNodeReturnsAfterAPowerFailure(t *testing.T) {
	for name, same := range map[string]bool{"another incarnation": false, "the same incarnation": true} {
		for _, lost := range []string{"a", "c"} { // a dials b, whereas c prompts b to dial back
			t.Run(lost+" has "+name, func(t *testing.T) {
				inBubble(t, func(t *testing.T, n *network) {
					n.add(t, "b")
					old := n.add(t, lost)
					for range 10 { // later connections have higher numbers
						call(t, old, "b", "before")
						n.breakAll()
						synctest.Wait()
					}
					call(t, old, "b", "before")
					n.losePower()
					time.Sleep(time.Millisecond)
					again := n.add(t, lost, func(c *Config) {
						if same {
							c.Self, c.Origin = old.incarnation, 1
						}
					})
					again.incarnation = again.cfg.Self
					ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
					defer cancel()
					for {
						if _, err := again.Call(ctx, "b", Recipient{}, nil); err == nil {
							break
						}
						if ctx.Err() != nil {
							t.Fatal("the peer does not respond")
						}
					}
				})
			})
		}
	}
}

// With stale DNS, the name c leads to b, and the name b to x. If x took c for one of its own addresses, it would count
// as that seed.
func TestAliasOfAnotherNodeIsNotSelf(t *testing.T) {
	inBubble(t, func(t *testing.T, n *network) {
		b, x := n.add(t, "b"), n.add(t, "x")
		n.nodes = map[string]*testNode{"c": b, "b": x}
		for range 2 { // the second call uses the recorded alias
			_, _, err := x.RoundTrip(t.Context(), "c", false, Recipient{}, nil)
			if errors.Is(err, ErrSelf) || !errors.Is(err, ErrUnreachable) {
				t.Errorf("RoundTrip() = %v, want ErrUnreachable", err)
			}
		}
	})
}

// Nodes find each other's addresses in DNS, and probe them repeatedly. The probes must not replace the
// existing connection.
func TestCallToAliasKeepsConnection(t *testing.T) {
	inBubble(t, func(t *testing.T, n *network) {
		a, c := n.add(t, "a"), n.add(t, "c") // a dials
		n.nodes["10.0.0.1"], n.nodes["10.0.0.3"] = a, c
		probe := func(from *Pool, addr string) {
			if _, sender, err := from.RoundTrip(t.Context(), addr, false, Recipient{}, nil); err != nil {
				t.Errorf("probing %s: %v, %v", addr, sender, err)
			}
			synctest.Wait()
		}
		probe(a.Pool, "10.0.0.3")
		probe(c.Pool, "10.0.0.1")
		before, _ := a.peer("c", true).connection()
		for range 5 {
			time.Sleep(2 * aliasTTL)
			probe(a.Pool, "10.0.0.3")
			probe(c.Pool, "10.0.0.1")
		}
		if now, _ := a.peer("c", true).connection(); now == nil || now != before {
			t.Error("the connection was replaced")
		}
	})
}

// A host name resolves to a node with a different name, and later to another node.
func TestHostNameMovesToAnotherNode(t *testing.T) {
	inBubble(t, func(t *testing.T, n *network) {
		a, b := n.add(t, "a"), n.add(t, "10.0.0.5")
		n.nodes["node-b"] = b
		call(t, a, "node-b", "hello")
		b.Close()
		synctest.Wait()
		n.mu.Lock()
		delete(n.nodes, "10.0.0.5")
		n.mu.Unlock()
		n.nodes["node-b"] = n.add(t, "10.0.0.9")
		_, _, _ = a.RoundTrip(t.Context(), "node-b", false, Recipient{}, nil) // notices that the old address is dead
		call(t, a, "node-b", "hello again")
	})
}

// An attacker that holds one node's certificate must not be able to pose as another node.
func TestCertificateCannotImpersonateAnotherNode(t *testing.T) {
	inBubble(t, func(t *testing.T, n *network) {
		const attacker, victim = "10.0.0.7", "10.0.0.2"
		honest := n.add(t, "10.0.0.1", func(c *Config) {
			c.Verify = func(_ net.Conn, addr string) error {
				if addr != attacker {
					return errors.New("the certificate is valid for " + attacker)
				}
				return nil
			}
		})
		stolen := n.add(t, victim)
		n.nodes[attacker] = stolen
		delete(n.nodes, victim)
		if _, err := stolen.Call(t.Context(), "10.0.0.1", Recipient{}, nil); err == nil {
			t.Error("a node responded to the attacker")
		}
		if _, err := honest.Call(t.Context(), attacker, Recipient{}, nil); err == nil {
			t.Error("a node called the attacker")
		}
	})
}

// The pool must not retain peers for clients that send hellos with made-up addresses.
func TestInboundConnectionsDoNotLeakPeers(t *testing.T) {
	inBubble(t, func(t *testing.T, n *network) {
		b := n.add(t, "b")
		for i := range 100 {
			nc, _, err := n.dial(transport.NewIncarnation(), "b", false)
			if err != nil {
				t.Fatal(err)
			}
			if _, err := nc.Write(helloOf(1, fmt.Sprint([]string{"a", "c"}[i%2], i))); err != nil {
				t.Fatal(err)
			}
			_, _ = readHello(nc)
			_ = nc.Close()
		}
		time.Sleep(time.Minute)
		b.mu.Lock()
		defer b.mu.Unlock()
		if len(b.peers) > 0 {
			t.Errorf("%d peers leaked", len(b.peers))
		}
	})
}

func TestDepartedPeersArePruned(t *testing.T) {
	inBubble(t, func(t *testing.T, n *network) {
		a := n.add(t, "a")
		for i := range 100 {
			name := fmt.Sprint("pod", i)
			pod := n.add(t, name)
			if err := a.Ping(t.Context(), name); err != nil {
				t.Fatal(err)
			}
			pod.Close()
			time.Sleep(peerTTL / 2)
		}
		a.mu.Lock()
		defer a.mu.Unlock()
		if len(a.peers) > 3 {
			t.Errorf("the pool holds %d peers, want only those of the last %v", len(a.peers), peerTTL)
		}
	})
}

func TestPruningKeepsPeersInUse(t *testing.T) {
	inBubble(t, func(t *testing.T, n *network) {
		a := n.add(t, "a")
		n.add(t, "b")
		results := make(chan error, 1)
		send := func(s *Stream) error {
			return s.Send(&Request{Done: func(_ []byte, err error) { results <- err }}, true)
		}
		unused := a.Stream("b", Recipient{})
		if err := send(a.Stream("late", Recipient{})); err != nil {
			t.Fatal(err)
		}
		time.Sleep(2 * peerTTL)
		a.Stream("new", Recipient{})

		n.add(t, "late")
		if err := <-results; err != nil {
			t.Errorf("the request that awaited its peer failed: %v", err)
		}
		if err := send(unused); !errors.Is(err, ErrUnreachable) {
			t.Errorf("Send on an expired stream = %v, want ErrUnreachable", err)
		}
		if err := a.Ping(t.Context(), "b"); err != nil {
			t.Errorf("the pruned peer is unreachable: %v", err)
		}
	})
}

// A client claims the smaller address, which makes it responsible for closing an idle connection, and then
// stays silent. The node must close the connection anyway.
func TestSilentInboundConnectionIsClosed(t *testing.T) {
	inBubble(t, func(t *testing.T, n *network) {
		n.add(t, "b")
		nc, _, err := n.dial(transport.NewIncarnation(), "b", false)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := nc.Write(helloOf(1, "a")); err != nil {
			t.Fatal(err)
		}
		start := time.Now()
		_, _ = io.Copy(io.Discard, nc)
		if took := time.Since(start); took > 3*time.Minute {
			t.Errorf("connection closed after %v, want at most 3m", took)
		}
	})
}

// Clients that send requests but never read the responses must not exhaust the node's memory.
func TestUnreadResponsesUseBoundedMemory(t *testing.T) {
	inBubble(t, func(t *testing.T, n *network) {
		const clients, memory = 20, 1 << 20
		b := n.add(t, "b", func(c *Config) { c.MaxMemory = memory })
		frame, _ := finishFrame(append(appendHeader(nil, header{typ: typeCall}), make([]byte, 1000)...), 0)
		var all sync.WaitGroup
		for i := range clients {
			nc, _, err := n.dial(transport.NewIncarnation(), "b", false)
			if err != nil {
				t.Fatal(err)
			}
			all.Go(func() {
				_, _ = nc.Write(helloOf(1, fmt.Sprint("a", i)))
				_, err := readHello(nc)
				for err == nil {
					_, err = nc.Write(frame)
					if used := b.memory.Load(); used > memory+smallRequestReserve+clients*2*maxUnreadBytes {
						t.Errorf("responses use %d bytes, which exceeds the memory limit", used)
						return
					}
				}
			})
		}
		all.Wait()
		time.Sleep(time.Minute)
		if left := b.memory.Load(); left != 0 {
			t.Errorf("%d bytes are still charged after all connections closed", left)
		}
	})
}

// The network is partitioned for 35 s. TCP retries a connection after 1, 3, 7, 15, 31 and 63 s.
func TestTransferAfterNetworkPartition(t *testing.T) {
	inBubble(t, func(t *testing.T, n *network) {
		start, cut := time.Now(), 35*time.Second
		a := n.add(t, "a", func(c *Config) {
			dial := c.Dial
			c.Dial = func(ctx context.Context, addr string, transfer bool) (net.Conn, transport.Incarnation, error) {
				for backoff := time.Second; time.Since(start) < cut; backoff *= 2 {
					select {
					case <-ctx.Done():
						return nil, 0, ctx.Err()
					case <-time.After(backoff):
					}
				}
				return dial(ctx, addr, transfer)
			}
		})
		b := n.add(t, "b")
		b.Handle(1, 0, func(req *Incoming, _ bool) bool { req.Respond(nil, true); return true })
		for err := errors.New("not tried yet"); err != nil; {
			_, err = a.Transfer(t.Context(), "b", Recipient{Group: 1}, nil, nil, 0)
		}
		if took := time.Since(start) - cut; took > 2*time.Second {
			t.Errorf("the transfer completed %v after the partition healed, want at most 2s", took)
		}
	})
}

// zeros is an endless reader of zero bytes.
type zeros struct{}

func (zeros) Read(b []byte) (int, error) { clear(b); return len(b), nil }

// A node rejects a transfer before the content has arrived. The sender must get the rejection even over
// TCP, which may discard received data when the peer closes.
func TestSenderReceivesEarlyRejection(t *testing.T) {
	testtier.Standard(t)
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	b := NewPool(Config{Addr: "b", Self: 2, Log: hclog.NewNullLogger(), MaxMemory: 1 << 20})
	a := NewPool(Config{
		Addr: "a",
		Self: 1,
		Log:  hclog.NewNullLogger(),
		Dial: func(ctx context.Context, _ string, _ bool) (net.Conn, transport.Incarnation, error) {
			nc, err := new(net.Dialer).DialContext(ctx, "tcp", listener.Addr().String())
			return nc, 2, err
		},
	})
	var serving sync.WaitGroup
	serving.Go(func() {
		for {
			nc, err := listener.Accept()
			if err != nil {
				return
			}
			serving.Go(func() { b.ServeTransfer(nc, 1) })
		}
	})
	defer func() { _ = listener.Close(); a.Close(); b.Close(); serving.Wait() }()
	for range 100 {
		if _, err := a.Transfer(t.Context(), "b", Recipient{Group: 1}, nil, zeros{}, 16<<20); !errors.As(err,
			new(*RejectedError)) {
			t.Fatal(err)
		}
	}
}
