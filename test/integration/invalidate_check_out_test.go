package integration

import (
	"fmt"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
)

// newLoggedCluster starts three nodes that share a log.
func newLoggedCluster(t *testing.T, opts ...imdgotest.Option) (*imdgotest.Cluster, *lockedBuffer) {
	log := new(lockedBuffer)
	logger := imdgo.WithLogger(slog.New(slog.NewTextHandler(log, nil)))
	c := imdgotest.NewCluster(t, 3, append(opts, imdgotest.WithCacheOptions(logger))...)
	time.Sleep(3 * time.Second)
	return c, log
}

func TestCloseChecksOutDuringAStall(t *testing.T) {
	t.Parallel()
	for _, stall := range []time.Duration{2 * time.Second, 6 * time.Second} {
		for _, leads := range []bool{false, true} {
			for _, closeAfter := range []time.Duration{0, 1500 * time.Millisecond} {
				t.Run(fmt.Sprint(stall, " leader ", leads, " after ", closeAfter), func(t *testing.T) {
					synctest.Test(t, func(t *testing.T) {
						c, log := newLoggedCluster(t)
						m := mapOn[int](t, c, c.Followers()[0].Name, "m")
						leaving := c.Followers()[1]
						if leads {
							leaving = c.Leader()
						}
						wantResults(t, result(m.GetOrLoad(ctx, "k", loadValue(1))), "1 <nil>")
						c.Isolate(leaving.Name)
						time.AfterFunc(stall, c.Heal)
						time.Sleep(closeAfter)
						ok(t, leaving.Cache.Close())
						time.Sleep(time.Minute)
						wantResults(t, result(m.GetOrLoad(ctx, "k", loadValue(2))), "1 <nil>")
						atMost(t, "warnings", log.count("check_out_failed"), 0)
					})
				})
			}
		}
	}
}

func TestCloseDoesNotWaitInVain(t *testing.T) {
	t.Parallel()
	const brief = 1200 * time.Millisecond // includes a second for the attempt to leave
	for name, test := range map[string]struct {
		fault    func(*imdgotest.Cluster)
		limit    time.Duration
		warnings int
	}{
		"the last member":         {func(c *imdgotest.Cluster) { c.Stop("n2"); c.Stop("n3") }, 0, 0},
		"the others have crashed": {func(c *imdgotest.Cluster) { c.Kill("n2"); c.Kill("n3") }, brief, 1},
		"just cut off":            {func(c *imdgotest.Cluster) { c.Isolate("n1") }, 10*time.Second + brief, 1},
		"long cut off": {func(c *imdgotest.Cluster) {
			c.Isolate("n1")
			time.Sleep(10 * time.Second)
		}, brief, 1},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, log := newLoggedCluster(t)
				test.fault(c)
				wantFasterThan(t, test.limit, func() { c.Stop("n1") })
				wantResults(t, result(log.count("check_out_failed")), result(test.warnings))
			})
		})
	}
	t.Run("the last member with a data directory", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			c, log := newLoggedCluster(t, imdgotest.WithDataDirs(t.TempDir()))
			c.Stop("n2")
			c.Stop("n3")
			wantFasterThan(t, brief, func() { c.Stop("n1") })
			wantResults(t, result(log.count("check_out_failed")), "1")
		})
	})
	t.Run("the same, if the others' addresses drop packets", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			c, _ := newLoggedCluster(t, imdgotest.WithDataDirs(t.TempDir()))
			c.Stop("n2")
			c.Stop("n3")
			c.Isolate("n1")
			wantFasterThan(t, 2*time.Second+brief, func() { c.Stop("n1") })
		})
	})
}

func TestShortTimeoutLeavesTimeToCheckOut(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, log := newLoggedCluster(t, imdgotest.WithCacheOptions(imdgo.WithTimeout(50*time.Millisecond)))
		leaving := c.Followers()[0].Name
		c.Delay(c.Leader().Name, leaving, 100*time.Millisecond)
		c.Stop(leaving)
		atMost(t, "warnings", log.count("check_out_failed"), 0)
	})
}
