package transport_test

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"runtime"
	"syscall"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo/internal/transport"
)

type hurrier interface {
	WriteAtOnce([]byte) (rest func() error)
}

// The other node reads nothing until the kernel's buffers are full. No call waits, and no byte is
// lost, also if the kernel takes a part of a TLS record.
func TestWriteAtOnceNeverWaits(t *testing.T) {
	for name, secure := range map[string]*transport.TLS{"plain": nil, "with a secret": newSecret(t, secretA)} {
		t.Run(name, func(t *testing.T) {
			full, arrived := make(chan struct{}), make(chan []byte, 1)
			_, addr := open(t, transport.Config{TLS: secure, Serve: func(_ transport.Greeting, c net.Conn) {
				select {
				case <-full:
				case <-t.Context().Done():
				}
				all, _ := io.ReadAll(c)
				arrived <- all
			}})
			c := mustDial(t, openDialer(t, transport.Config{TLS: secure}), addr, transport.Session)
			_ = c.SetDeadline(time.Now().Add(testTimeout))
			var sent []byte
			var rest func() error
			writes, random := 0, rand.NewChaCha8([32]byte{})
			for part := make([]byte, 30_001); rest == nil; writes++ {
				_, _ = random.Read(part)
				sent = append(sent, part...)
				rest = c.(hurrier).WriteAtOnce(part)
			}
			if writes == 1 && runtime.GOOS != "windows" {
				t.Error("the kernel has taken nothing at once")
			}
			close(full)
			if err := rest(); err != nil {
				t.Fatal(err)
			}
			if _, err := c.Write(sent[:5]); err != nil {
				t.Fatal(err)
			}
			_ = c.Close()
			if got := <-arrived; !bytes.Equal(got, append(sent, sent[:5]...)) {
				t.Errorf("%d bytes have arrived, and they are not the %d that were sent", len(got), len(sent)+5)
			}
			if rest := c.(hurrier).WriteAtOnce([]byte("late")); rest == nil || rest() == nil {
				t.Error("no error after the end of the connection")
			}
		})
	}
}

// The connection makes its system calls by itself, and must fail as those of package net do.
func TestErrorsOfRead(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	for want, cause := range map[error]func(near net.Conn, far *net.TCPConn){
		io.EOF:                 func(_ net.Conn, far *net.TCPConn) { _ = far.Close() },
		syscall.ECONNRESET:     func(_ net.Conn, far *net.TCPConn) { _, _ = far.SetLinger(0), far.Close() },
		os.ErrDeadlineExceeded: func(near net.Conn, _ *net.TCPConn) { _ = near.SetDeadline(time.Now()) },
		net.ErrClosed:          func(near net.Conn, _ *net.TCPConn) { _ = near.Close() },
	} {
		near := transport.NewSocket(rawDial(t, transport.TCP{}, listener.Addr().String()))
		far, err := listener.Accept()
		if err != nil {
			t.Fatal(err)
		}
		defer far.Close()
		cause(near, far.(*net.TCPConn))
		if n, err := near.Read(make([]byte, 1)); n != 0 || !errors.Is(err, want) && runtime.GOOS != "windows" {
			t.Errorf("%d bytes and %v, want %v", n, err, want)
		}
	}
}
