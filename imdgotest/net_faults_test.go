package imdgotest_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo/imdgotest"
)

func TestStreamSurvivesFaults(t *testing.T) {
	onBothNetworks(t, func(t *testing.T, network *imdgotest.Net) {
		n1, n2 := connect(t, network)
		sent := make([]byte, 1<<20)
		_, _ = rand.NewChaCha8([32]byte{1}).Read(sent)
		go func() {
			for rest := sent; len(rest) > 0; {
				n := min(len(rest), 1+rand.IntN(20_000))
				_, _ = n1.Write(rest[:n])
				rest = rest[n:]
			}
			n1.Close()
		}()
		done := make(chan struct{})
		go func() {
			defer close(done)
			for i := range 50 {
				network.Cut("n2", "n1")
				network.Delay("n1", "n2", time.Duration(i%3)*100*time.Microsecond)
				network.Heal()
			}
		}()
		got, err := io.ReadAll(n2)
		if err != nil || !bytes.Equal(got, sent) {
			t.Errorf("received %d of %d bytes, error %v; want exactly the bytes sent", len(got), len(sent), err)
		}
		<-done
	})
}

func TestCutHoldsDataBack(t *testing.T) {
	onBothNetworks(t, func(t *testing.T, network *imdgotest.Net) {
		n1, n2 := connect(t, network)
		network.Cut("n1", "n2")
		network.Cut("n1", "n2")
		write(t, n1, "ping")
		write(t, n2, "pong")
		expectSilence(t, n1)
		expectSilence(t, n2)
		network.Heal()
		expectRead(t, n1, "pong")
		expectRead(t, n2, "ping")
	})
}

func TestCutOneWay(t *testing.T) {
	onBothNetworks(t, func(t *testing.T, network *imdgotest.Net) {
		n1, n2 := connect(t, network)
		network.CutOneWay("n1", "n2")
		write(t, n1, "ping")
		write(t, n2, "pong")
		expectRead(t, n1, "pong")
		expectSilence(t, n2)
		network.Heal()
		expectRead(t, n2, "ping")
	})
}

func TestWriterWaitsAfter256KiBDuringCut(t *testing.T) {
	onBothNetworks(t, func(t *testing.T, network *imdgotest.Net) {
		n1, n2 := connect(t, network)
		network.Cut("n1", "n2")
		expectSilence(t, n1)
		if n := fill(t, n1); n != bufferSize {
			t.Errorf("%d bytes were accepted, want %d", n, bufferSize)
		}
		network.Heal()
		n1.Close()
		if got, err := io.Copy(io.Discard, n2); err != nil || got != bufferSize {
			t.Errorf("%d bytes arrived, error %v, want %d", got, err, bufferSize)
		}
	})
}

func TestCloseDuringCut(t *testing.T) {
	onBothNetworks(t, func(t *testing.T, network *imdgotest.Net) {
		n1, n2 := connect(t, network)
		network.Cut("n1", "n2")
		write(t, n1, "before")
		errs := make(chan error, 2)
		go func() { _, err := n1.Read(make([]byte, 1)); errs <- err }()
		go func() { _, err := n1.Write(make([]byte, 2*bufferSize)); errs <- err }()
		n1.Close()
		for range cap(errs) {
			if err := <-errs; !errors.Is(err, net.ErrClosed) {
				t.Errorf("a blocked call returned %v, want net.ErrClosed", err)
			}
		}
		expectSilence(t, n2) // n2 does not know that n1 has closed the connection
		write(t, n2, "lost")
		network.Heal()
		expectRead(t, n2, "before")
	})
}

func TestDialAcrossCut(t *testing.T) {
	onBothNetworks(t, func(t *testing.T, network *imdgotest.Net) {
		listen(t, network, "n2", ":6701")
		network.CutOneWay("n2", "n1") // the SYN-ACK would be lost
		for _, address := range []string{"n2:6701", "n2:9"} {
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Millisecond)
			defer cancel()
			_, err := network.Node("n1").Dial(ctx, address)
			var timeout net.Error
			if !errors.Is(err, context.DeadlineExceeded) || !errors.As(err, &timeout) || !timeout.Timeout() {
				t.Errorf("%s: %v, want a timeout", address, err)
			}
		}
		dialed := make(chan error, 1)
		go func() {
			_, err := network.Node("n1").Dial(t.Context(), "n2:6701")
			dialed <- err
		}()
		network.Heal()
		if err := <-dialed; err != nil {
			t.Errorf("after Heal: %v", err)
		}
	})
}

func TestCutsSeparateNodes(t *testing.T) {
	type faults = func(*imdgotest.Net)
	all := "n1-n2 n1-n3 n2-n3 "
	for name, c := range map[string]struct {
		apply faults
		want  string
	}{
		"nothing":      {func(f *imdgotest.Net) {}, all},
		"cut":          {func(f *imdgotest.Net) { f.Cut("n1", "n3") }, "n1-n2 n2-n3 "},
		"isolate":      {func(f *imdgotest.Net) { f.Isolate("n2") }, "n1-n3 "},
		"partition":    {func(f *imdgotest.Net) { f.Partition([]string{"n1"}, []string{"n2", "n3"}) }, "n2-n3 "},
		"against rest": {func(f *imdgotest.Net) { f.Partition([]string{"n3"}) }, "n1-n2 "},
		"bridge": {func(f *imdgotest.Net) { f.Partition([]string{"n1", "n2"}, []string{"n2", "n3"}) },
			"n1-n2 n2-n3 "},
		"replaced":  {func(f *imdgotest.Net) { f.Partition([]string{"n3"}); f.Partition([]string{"n1"}) }, "n2-n3 "},
		"none left": {func(f *imdgotest.Net) { f.Partition([]string{"n3"}); f.Partition() }, all},
		"itself":    {func(f *imdgotest.Net) { f.Cut("n1", "n1") }, all},
		"healed": {func(f *imdgotest.Net) {
			f.Isolate("n1")
			f.Cut("n2", "n3")
			f.Partition([]string{"n3"})
			f.Heal()
		}, all},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, network *imdgotest.Net) {
				for _, node := range []string{"n1", "n2", "n3"} {
					listen(t, network, node, ":1")
				}
				c.apply(network)
				dial(t, network, "n1", ":1")
				if got := reachable(network); got != c.want {
					t.Errorf("got %s; want %s", got, c.want)
				}
			})
		})
	}
}

func reachable(network *imdgotest.Net) (links string) {
	for _, pair := range [][2]string{{"n1", "n2"}, {"n1", "n3"}, {"n2", "n3"}} {
		ctx, cancel := context.WithTimeout(context.Background(), 2*time.Millisecond)
		if _, err := network.Node(pair[0]).Dial(ctx, pair[1]+":1"); err == nil {
			links += pair[0] + "-" + pair[1] + " "
		}
		cancel()
	}
	return links
}
