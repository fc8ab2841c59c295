package imdgotest_test

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo/imdgotest"
)

func TestConnectionsShareBandwidth(t *testing.T) {
	for _, tt := range []struct {
		name          string
		send, receive int
		want          time.Duration
	}{
		{"unlimited", 0, 0, 0},
		{"sender", 100_000, 0, time.Second},
		{"receiver", 0, 50_000, 2 * time.Second},
		{"both", 100_000, 200_000, time.Second},
	} {
		t.Run(tt.name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, network *imdgotest.Net) {
				a1, a2 := connect(t, network)
				b1, b2 := connect(t, network)
				network.LimitBandwidth("n1", tt.send, 0)
				network.LimitBandwidth("n2", 0, tt.receive)
				network.Delay("n1", "n2", time.Millisecond)
				start := time.Now()
				text := strings.Repeat("x", 50_000)
				write(t, a1, text)
				write(t, b1, text)
				expectRead(t, a2, text)
				expectRead(t, b2, text)
				if took := time.Since(start) - time.Millisecond; took != tt.want {
					t.Errorf("took %v plus the delay; want %v", took, tt.want)
				}
			})
		})
	}
}

func TestSmallWritesShareATurn(t *testing.T) {
	inBubble(t, func(t *testing.T, network *imdgotest.Net) {
		bulk, _ := connect(t, network)
		n1, n2 := connect(t, network)
		network.LimitBandwidth("n1", 16<<10, 0) // one turn per second
		start := time.Now()
		write(t, bulk, strings.Repeat("x", bufferSize))
		synctest.Wait()
		for range 10 {
			write(t, n1, "a")
		}
		expectRead(t, n2, "aaaaaaaaaa")
		if took := time.Since(start); took < time.Second || took >= 3*time.Second {
			t.Errorf("took %v; want one or two turns of the other connection", took)
		}
	})
}

func TestCutHoldsDataThatAwaitsBandwidth(t *testing.T) {
	inBubble(t, func(t *testing.T, network *imdgotest.Net) {
		n1, n2 := connect(t, network)
		network.LimitBandwidth("n1", 1000, 0)
		write(t, n1, "a")
		synctest.Wait()
		network.Cut("n1", "n2")
		expectSilence(t, n2)
		network.Heal()
		expectRead(t, n2, "a")
	})
}

func TestTrafficCountsAcrossRestarts(t *testing.T) {
	onBothNetworks(t, func(t *testing.T, network *imdgotest.Net) {
		for range 2 {
			n1, n2 := connect(t, network)
			write(t, n1, "abc")
			write(t, n1, "d")
			write(t, n2, "e")
			network.Kill("n1")
			network.Revive("n1")
		}
		want := imdgotest.Traffic{Bytes: 8, Writes: 4, Dials: 2}
		if got := network.Traffic("n1"); got != want {
			t.Errorf("Traffic = %+v; want %+v", got, want)
		}
	})
}
