//go:build chaos

package scenarios

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/fault"
)

// Only the points of internal/fault can make a disk slow, so this test needs the build tag chaos.
func TestSlowDiskBlocksNoPartition(t *testing.T) {
	for _, write := range []time.Duration{800 * time.Millisecond, 8 * time.Second} {
		for _, leads := range []bool{false, true} {
			t.Run(fmt.Sprint(write, ", leads: ", leads), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					c := newLimping(t, 4, leads, imdgotest.Durable(t.TempDir()))
					slow, until := c.Clock().Node(c.slow), time.Now().Add(28*time.Second)
					fault.Aim(func(point string, node any) bool {
						if point == "entries stored" && node == any(slow) {
							time.Sleep(min(write, time.Until(until)))
						}
						return false
					})
					c.use(8*time.Second, c.others...)
					for time.Until(until) > 0 { // the time stamps of the home group keep the disk under watch
						c.wantHolders(3)
						time.Sleep(time.Second / 4)
					}
					c.recovers()
				})
			})
		}
	}
}
