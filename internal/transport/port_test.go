package transport_test

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
	"github.com/inelpandzic/imdgo/internal/transport"
)

func TestHandshakeResultOnBothSides(t *testing.T) {
	got := make(chan transport.ConnInfo, 1)
	_, addr := open(t, transport.Config{Serve: func(info transport.ConnInfo, c net.Conn) {
		got <- info
		echo(info, c)
	}})
	dialer := openDialer(t, transport.Config{})
	for _, purpose := range []transport.Purpose{transport.PurposeRPC, transport.PurposeTransfer} {
		c, info, err := dialer.Dial(testContext(t), addr, purpose, bob)
		want := transport.ConnInfo{Purpose: purpose, Version: protocol.Newest, Peer: alice, Self: bob}
		if err != nil || info != want {
			t.Fatalf("the dialing node got %+v, %v, want %+v", info, err, want)
		}
		want.Peer, want.Self = bob, alice
		if info := <-got; info != want {
			t.Errorf("the accepting node got %+v, want %+v", info, want)
		}
		wantEcho(t, c)
		_ = c.Close()
	}
}

func TestPortClosesConnectionWhenServeReturns(t *testing.T) {
	_, addr := open(t, transport.Config{Serve: func(transport.ConnInfo, net.Conn) {}})
	wantClosed(t, mustDial(t, openDialer(t, transport.Config{}), addr, transport.PurposeRPC))
}

func TestRejectionReachesDialer(t *testing.T) {
	var now atomic.Uint64
	identity := func() transport.Incarnation { return transport.Incarnation(now.Load()) }
	_, addr := open(t, transport.Config{Identity: identity})
	dialer := openDialer(t, transport.Config{})
	wantRejected(t, dialer, addr, transport.PurposeRPC, transport.NotReady)
	now.Store(uint64(alice))
	wantRejected(t, dialer, addr, 99, transport.UnknownPurpose)
	mustDial(t, dialer, addr, transport.PurposeRPC)
}

func TestConnectionLimitFreedByClose(t *testing.T) {
	_, addr := open(t, transport.Config{MaxConns: 2})
	dialer := openDialer(t, transport.Config{})
	first := mustDial(t, dialer, addr, transport.PurposeRPC)
	mustDial(t, dialer, addr, transport.PurposeTransfer)
	wantRejected(t, dialer, addr, transport.PurposeRPC, transport.Busy)
	_ = first.Close()
	eventually(t, "a new connection is admitted", func() bool {
		c, _, err := dialer.Dial(testContext(t), addr, transport.PurposeRPC, bob)
		if err == nil {
			_ = c.Close()
		}
		return err == nil
	})
}

func TestClientsDoNotLockOutNodes(t *testing.T) {
	_, addr := open(t, transport.Config{MaxConns: 1})
	dialer := openDialer(t, transport.Config{})
	for range transport.MaxClients {
		mustDial(t, dialer, addr, transport.PurposeClient)
	}
	wantRejected(t, dialer, addr, transport.PurposeClient, transport.Busy)
	mustDial(t, dialer, addr, transport.PurposeRPC)
}

func TestDialReturnsErrProtocolForOtherServers(t *testing.T) {
	damaged := transport.EncodeReply(protocol.Newest, transport.Admitted, alice)
	damaged[10]++
	for name, reply := range map[string][]byte{
		"http":          []byte("HTTP/1.1 400 Bad Request\r\nConnection: close\r\n\r\n"),
		"damaged reply": damaged,
	} {
		t.Run(name, func(t *testing.T) {
			dialer := openDialer(t, transport.Config{Network: replyingNetwork(t, reply)})
			_, _, err := dialer.Dial(testContext(t), "there", transport.PurposeRPC, bob)
			if !errors.Is(err, transport.ErrProtocol) {
				t.Errorf("got %v, want ErrProtocol", err)
			}
		})
	}
}

func TestDialFailsIfConnectionClosesDuringHandshake(t *testing.T) {
	for name, reply := range map[string][]byte{"before the reply": nil,
		"within the reply": transport.EncodeReply(0, 0, 0)[:10]} {
		t.Run(name, func(t *testing.T) {
			dialer := openDialer(t, transport.Config{Network: replyingNetwork(t, reply)})
			_, _, err := dialer.Dial(testContext(t), "there", transport.PurposeRPC, bob)
			if !errors.Is(err, io.EOF) && !errors.Is(err, io.ErrUnexpectedEOF) {
				t.Errorf("got error %v, want io.EOF or io.ErrUnexpectedEOF", err)
			}
		})
	}
}

// replyingNetwork returns a network in which each server reads a preamble, sends reply, and closes
// the connection.
func replyingNetwork(t *testing.T, reply []byte) transport.Network {
	return network{dial: func(context.Context, string) (net.Conn, error) {
		near, far := net.Pipe()
		done := make(chan struct{})
		go func() {
			defer close(done)
			defer far.Close()
			_, _ = io.ReadFull(far, make([]byte, transport.PreambleSize))
			_, _ = far.Write(reply)
		}()
		t.Cleanup(func() { _ = far.Close(); <-done })
		return near, nil
	}}
}

// silentNetwork returns a network in which each server reads everything and never replies. It
// sends to received after each preamble.
func silentNetwork(t *testing.T, received chan<- struct{}) transport.Network {
	return network{dial: func(context.Context, string) (net.Conn, error) {
		near, far := net.Pipe()
		done := make(chan struct{})
		go func() {
			defer close(done)
			_, _ = io.ReadFull(far, make([]byte, transport.PreambleSize))
			received <- struct{}{}
			_, _ = io.Copy(io.Discard, far)
		}()
		t.Cleanup(func() { _ = far.Close(); <-done })
		return near, nil
	}}
}

func TestHandshakeAbortedByContextOrClose(t *testing.T) {
	for _, test := range []struct {
		name  string
		abort func(p *transport.Port, cancel func())
		want  error
	}{
		{"by its context", func(_ *transport.Port, cancel func()) { cancel() }, context.Canceled},
		{"by Close", func(p *transport.Port, _ func()) { _ = p.Close() }, net.ErrClosed},
	} {
		t.Run(test.name, func(t *testing.T) {
			received := make(chan struct{}, 1)
			dialer := openDialer(t, transport.Config{Network: silentNetwork(t, received), HandshakeTimeout: time.Hour})
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			failed := make(chan error, 1)
			go func() {
				_, _, err := dialer.Dial(ctx, "there", transport.PurposeRPC, bob)
				failed <- err
			}()
			<-received
			test.abort(dialer, cancel)
			within(t, "Dial", func() {
				if err := <-failed; !errors.Is(err, test.want) {
					t.Errorf("got %v, want %v", err, test.want)
				}
			})
		})
	}
}

func TestConnectAbortedByContextOrClose(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dialer := openDialer(t, transport.Config{Network: blackHole})
		failed := make(chan error, 1)
		dial := func(ctx context.Context) {
			_, _, err := dialer.Dial(ctx, "there", transport.PurposeRPC, bob)
			failed <- err
		}
		ctx, cancel := context.WithCancel(t.Context())
		go dial(ctx)
		synctest.Wait()
		cancel()
		if err := <-failed; !errors.Is(err, context.Canceled) {
			t.Errorf("canceled context: got error %v, want context.Canceled", err)
		}
		go dial(t.Context())
		synctest.Wait()
		_ = dialer.Close()
		if err := <-failed; !errors.Is(err, net.ErrClosed) {
			t.Errorf("closed port: got error %v, want net.ErrClosed", err)
		}
	})
}

func TestDialTimesOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dialer := openDialer(t, transport.Config{Network: silentNetwork(t, make(chan struct{}, 2))})
		start := time.Now()
		_, _, err := dialer.Dial(t.Context(), "there", transport.PurposeRPC, bob)
		if !errors.Is(err, os.ErrDeadlineExceeded) || time.Since(start) != transport.DefaultHandshakeTimeout {
			t.Errorf("got error %v after %v, want a timeout after DefaultHandshakeTimeout", err, time.Since(start))
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		start = time.Now()
		_, _, err = dialer.Dial(ctx, "there", transport.PurposeRPC, bob)
		if !errors.Is(err, context.DeadlineExceeded) || time.Since(start) != time.Millisecond {
			t.Errorf("got error %v after %v, want context.DeadlineExceeded after 1ms", err, time.Since(start))
		}
	})
}

func TestNoDeadlineAfterHandshake(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var mem memory
		listener, _ := mem.Listen("alice")
		_, addr := open(t, transport.Config{Network: &mem, Listener: listener})
		c := mustDial(t, openDialer(t, transport.Config{Network: &mem}), addr, transport.PurposeRPC)
		time.Sleep(24 * time.Hour)
		wantEcho(t, c)
	})
}

func TestDialReturnsNetworkError(t *testing.T) {
	dialer := openDialer(t, transport.Config{Network: &memory{}})
	if _, _, err := dialer.Dial(t.Context(), "there", transport.PurposeRPC, bob); !errors.Is(err, errNoListener) {
		t.Errorf("got error %v, want the error of the network", err)
	}
}

// failingListener is a listener whose Accept fails a given number of times before it succeeds.
type failingListener struct {
	net.Listener
	failures atomic.Int32
}

func (l *failingListener) Accept() (net.Conn, error) {
	if l.failures.Add(-1) >= 0 {
		return nil, errors.New("too many open files")
	}
	return l.Listener.Accept()
}

func TestAcceptRetriesAfterErrors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var mem memory
		listener, _ := mem.Listen("alice")
		failing := &failingListener{Listener: listener}
		failing.failures.Store(20)
		start := time.Now()
		_, addr := open(t, transport.Config{Network: &mem, Listener: failing})
		c := mustDial(t, openDialer(t, transport.Config{Network: &mem}), addr, transport.PurposeRPC)
		wantEcho(t, c)
		if waited := time.Since(start); waited < 10*time.Second || waited > 20*time.Second {
			t.Errorf("accepting after 20 failures took %v, want 10 to 20 s: the delay must grow to 1 s", waited)
		}

		failing.failures.Store(1) // the running Accept succeeds, and the next one fails
		start = time.Now()
		for range 2 {
			mustDial(t, openDialer(t, transport.Config{Network: &mem}), addr, transport.PurposeRPC)
		}
		if waited := time.Since(start); waited > 10*time.Millisecond {
			t.Errorf("accepting after one more failure took %v, want at most 10 ms: the delay must start again "+
				"at its minimum", waited)
		}
	})
}

func TestCloseDoesNotWaitForAcceptBackoff(t *testing.T) {
	listener, err := transport.TCP{}.Listen("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	failing := &failingListener{Listener: listener}
	failing.failures.Store(1 << 30)
	p, _ := open(t, transport.Config{Listener: failing})
	within(t, "Close", func() { _ = p.Close() })
}

func TestCloseWaitsForServe(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var mem memory
		listener, _ := mem.Listen("alice")
		var served atomic.Bool
		p, addr := open(t, transport.Config{Network: &mem, Listener: listener,
			Serve: func(info transport.ConnInfo, c net.Conn) {
				echo(info, c)
				time.Sleep(time.Hour)
				served.Store(true)
			}})
		mustDial(t, openDialer(t, transport.Config{Network: &mem}), addr, transport.PurposeRPC)
		for range 2 { // concurrent calls must wait, too
			go func() { _ = p.Close() }()
		}
		_ = p.Close()
		if !served.Load() {
			t.Error("Close did not wait for Serve")
		}
	})
}

func TestCloseClosesAllConnections(t *testing.T) {
	serving := make(chan struct{}, 2)
	p, addr := open(t, transport.Config{HandshakeTimeout: time.Hour, Serve: func(info transport.ConnInfo, c net.Conn) {
		serving <- struct{}{}
		echo(info, c)
	}})
	other, otherAddr := open(t, transport.Config{})
	inbound := mustDial(t, other, addr, transport.PurposeRPC)
	transfer := mustDial(t, other, addr, transport.PurposeTransfer)
	outbound := mustDial(t, p, otherAddr, transport.PurposeRPC)
	idle := rawDial(t, transport.TCP{}, addr)
	<-serving
	<-serving

	within(t, "Close", func() {
		if err := p.Close(); err != nil {
			t.Errorf("Close: %v", err)
		}
	})
	for _, c := range []net.Conn{inbound, transfer, outbound, idle} {
		wantClosed(t, c)
	}
	wantClosedPort(t, p, addr, otherAddr)
}

// wantClosedPort checks that the closed port p at addr neither listens nor dials.
func wantClosedPort(t *testing.T, p *transport.Port, addr, otherAddr string) {
	t.Helper()
	if err := p.Close(); err != nil {
		t.Errorf("second Close: %v", err)
	}
	if _, _, err := p.Dial(t.Context(), otherAddr, transport.PurposeRPC, bob); !errors.Is(err, net.ErrClosed) {
		t.Errorf("Dial on a closed port: %v, want net.ErrClosed", err)
	}
	if c, err := (transport.TCP{}).Dial(t.Context(), addr); err == nil {
		_ = c.Close()
		t.Error("the closed port still listens")
	}
}

func TestIPv6(t *testing.T) {
	listener, err := transport.TCP{}.Listen("[::1]:0")
	if err != nil {
		t.Skipf("no IPv6 loopback: %v", err)
	}
	_, addr := open(t, transport.Config{Listener: listener})
	wantEcho(t, mustDial(t, openDialer(t, transport.Config{}), addr, transport.PurposeRPC))
}
