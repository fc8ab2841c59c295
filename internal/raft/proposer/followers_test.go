package proposer

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo/internal/transport"
)

func TestWaitForFollowerIsBounded(t *testing.T) {
	for name, tt := range map[string]struct {
		perEntry, want time.Duration // the follower lacks 100 entries
	}{
		"catches up":       {20 * time.Millisecond, 2 * time.Second},
		"is stuck":         {time.Hour, maxFollowerStall},
		"never catches up": {900 * time.Millisecond, maxFollowerWait},
		"stalls often":     {3 * time.Second, maxFollowerWait},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				start := time.Now()
				p := followerPacer{
					lastIndex: func() uint64 { return 101 },
					matchIndexes: func() map[transport.NodeID]uint64 {
						slow := 1 + uint64(time.Since(start)/tt.perEntry)
						return map[transport.NodeID]uint64{"fast": 101, "slow": slow}
					},
				}
				const step = 10 * time.Millisecond
				var waited time.Duration
				for time.Since(start) < time.Minute {
					if p.trackLag() {
						waited += step
					} else {
						p.record(markSpacing)
					}
					time.Sleep(step)
				}
				if (waited - tt.want).Abs() > 10*step {
					t.Errorf("waited for %v, want %v", waited, tt.want)
				}
			})
		})
	}
}
