package wire_test

import (
	"bytes"
	"io"
	"math/rand/v2"
	"net"
	"runtime"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo/internal/wire"
)

type hurrier interface {
	WriteAtOnce([]byte) (rest func() error)
}

// The other node reads nothing until the kernel's buffers are full. No call waits, and no byte is
// lost, also if the kernel takes a part of a TLS record.
func TestWriteAtOnceNeverWaits(t *testing.T) {
	for name, secure := range map[string]*wire.TLS{"plain": nil, "with a secret": newSecret(t, secretA)} {
		t.Run(name, func(t *testing.T) {
			full, arrived := make(chan struct{}), make(chan []byte, 1)
			_, addr := open(t, wire.Config{TLS: secure, Serve: func(_ wire.Greeting, c net.Conn) {
				select {
				case <-full:
				case <-t.Context().Done():
				}
				all, _ := io.ReadAll(c)
				arrived <- all
			}})
			c := mustDial(t, openDialer(t, wire.Config{TLS: secure}), addr, wire.Session)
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
