package imdgotest_test

import (
	"errors"
	"io"
	"net"
	"os"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo/imdgotest"
)

// inBubble runs a test in a synctest bubble, where durations are exact.
func inBubble(t *testing.T, test func(t *testing.T, network *imdgotest.Net)) {
	synctest.Test(t, func(t *testing.T) { test(t, newNet(t)) })
}

func TestDelayIsExact(t *testing.T) {
	inBubble(t, func(t *testing.T, network *imdgotest.Net) {
		start := time.Now()
		expectTook := func(want time.Duration) {
			t.Helper()
			if took := time.Since(start); took != want {
				t.Errorf("took %v; want %v", took, want)
			}
			start = time.Now()
		}
		network.Delay("n1", "n2", 20*time.Millisecond)
		n1, n2 := connect(t, network)
		expectTook(40 * time.Millisecond)
		write(t, n1, "a")
		time.Sleep(time.Millisecond)
		write(t, n1, "b")
		expectRead(t, n2, "a")
		expectTook(20 * time.Millisecond)
		expectRead(t, n2, "b")
		expectTook(time.Millisecond)
		network.DelayOneWay("n1", "n2", 0)
		write(t, n1, "c")
		expectRead(t, n2, "c")
		expectTook(0)
		n2.Close()
		expectReadError(t, n1, io.EOF)
		expectTook(20 * time.Millisecond)
	})
}

func TestShorterDelayKeepsOrder(t *testing.T) {
	inBubble(t, func(t *testing.T, network *imdgotest.Net) {
		n1, n2 := connect(t, network)
		network.Delay("n1", "n2", time.Second)
		write(t, n1, "slow ")
		network.Delay("n1", "n2", 0)
		write(t, n1, "fast")
		expectRead(t, n2, "slow fast")
	})
}

// A link's delay keeps elapsing while the link is cut, so Heal does not add it again.
func TestCutDoesNotRestartDelay(t *testing.T) {
	inBubble(t, func(t *testing.T, network *imdgotest.Net) {
		n1, n2 := connect(t, network)
		network.Delay("n1", "n2", time.Second)
		start := time.Now()
		write(t, n1, "x")
		network.Cut("n1", "n2")
		time.Sleep(time.Minute)
		network.Heal()
		expectRead(t, n2, "x")
		if took := time.Since(start); took != time.Minute {
			t.Errorf("took %v, want 1m", took)
		}
	})
}

// Calls across a cut link block until Heal, because the network has no timeout of its own.
func TestCallsWaitUntilTheCutHeals(t *testing.T) {
	inBubble(t, func(t *testing.T, network *imdgotest.Net) {
		listen(t, network, "n2", ":6701")
		n1, n2 := connect(t, network)
		network.Partition([]string{"n1"}, []string{"n2"})
		var done atomic.Int32
		go func() { n1.Read(make([]byte, 1)); done.Add(1) }()
		go func() { n2.Write(make([]byte, 2*bufferSize)); done.Add(1) }()
		go func() { network.Node("n1").Dial(t.Context(), "n2:6701"); done.Add(1) }()
		time.Sleep(time.Hour)
		synctest.Wait()
		if n := done.Load(); n != 0 {
			t.Errorf("%d calls returned during the cut, want 0", n)
		}
		network.Heal()
		_, _ = io.ReadFull(n1, make([]byte, 2*bufferSize-1))
		synctest.Wait()
		if n := done.Load(); n != 3 {
			t.Errorf("%d calls returned after Heal, want 3", n)
		}
	})
}

func TestConnDeadlines(t *testing.T) {
	inBubble(t, func(t *testing.T, network *imdgotest.Net) {
		n1, n2 := connect(t, network)
		start := time.Now()
		n1.SetReadDeadline(start.Add(time.Second))
		n1.SetReadDeadline(start.Add(time.Minute)) // replaces the first deadline
		expectReadError(t, n1, os.ErrDeadlineExceeded)
		if took := time.Since(start); took != time.Minute {
			t.Errorf("took %v, want 1m", took)
		}
		expectReadError(t, n1, os.ErrDeadlineExceeded)
		n1.SetReadDeadline(time.Time{})
		write(t, n2, "x")
		expectRead(t, n1, "x")

		go func() {
			time.Sleep(time.Second)
			n1.SetDeadline(time.Now()) // interrupts the read below
		}()
		_, err := n1.Read(make([]byte, 1))
		var timeout net.Error
		if !errors.As(err, &timeout) || !timeout.Timeout() {
			t.Errorf("read: %v, want a timeout", err)
		}
		if _, err := n1.Write([]byte("x")); !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("write: %v, want os.ErrDeadlineExceeded", err)
		}
	})
}

// Each write is larger than the connection's buffer, so it blocks midway.
func TestConcurrentWritesDoNotMix(t *testing.T) {
	inBubble(t, func(t *testing.T, network *imdgotest.Net) {
		n1, n2 := connect(t, network)
		const size, writers = 2 * bufferSize, 3
		for i := range writers {
			p := make([]byte, size)
			for j := range p {
				p[j] = byte(i)
			}
			go n1.Write(p)
		}
		got := make([]byte, size)
		for range writers {
			if _, err := io.ReadFull(n2, got); err != nil {
				t.Fatal(err)
			}
			for i, b := range got {
				if b != got[0] {
					t.Fatalf("byte %d is from another writer", i)
				}
			}
		}
	})
}
