package integration

import (
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
)

// The writes skip the instance after a second, whatever their deadline. It has been idle for various times, so its
// last contact varies in age.
func TestInstanceThatAWriteHasSkippedWaitsForAQuorum(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		paused := c.Followers()[0]
		writer := open[string, int](t, c.Leader().Cache, "m", imdgo.Authoritative())
		reader := open[string, int](t, paused.Cache, "m", imdgo.Authoritative())
		writeDuringPause := func(write func() error) error {
			c.Isolate(paused.Name)
			time.AfterFunc(2*time.Second, c.Heal)
			ok(t, write())
			_, err := reader.GetEntry(ctx, "k")
			return err
		}
		for idle := 50 * time.Millisecond; idle < 2*time.Second; idle *= 3 {
			time.Sleep(idle)
			ok(t, writeDuringPause(func() error { return writer.Set(ctx, "k", 1) }))
			time.Sleep(idle)
			wantErr(t, writeDuringPause(func() error { return writer.Delete(ctxWithin(100*time.Millisecond), "k") }),
				imdgo.ErrNotFound)
		}
	})
}

// The configuration expects two instances, as with an autoscaler, so the map has no MaxStaleness.
func TestThirdInstanceOfAPairStopsAcceptingADeletedSession(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 2)
		maps := []*imdgo.Map[string, int]{open[string, int](t, c.Followers()[0].Cache, "m", imdgo.Authoritative())}
		isolated := []string{c.Followers()[0].Name, "n3"}
		writer := open[string, int](t, c.Leader().Cache, "m", imdgo.Authoritative())
		ok(t, writer.Set(ctx, "k", 1))
		_, err := maps[0].GetEntry(ctx, "k") // while it is one of two
		ok(t, err)
		maps = append(maps, open[string, int](t, c.Start("n3").Cache, "m", imdgo.Authoritative()))
		for i, name := range isolated {
			c.WaitReady()
			ok(t, writer.Set(ctx, "k", 1))
			c.Isolate(name)
			ok(t, writer.Delete(ctx, "k"))
			_, err := maps[i].GetEntry(ctxWithin(time.Second), "k")
			wantErr(t, err, imdgo.ErrStale)
			c.Heal()
		}
	})
}

func TestIsolatedInstanceStopsReadingPartitionedSessions(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3, imdgotest.WithCacheOptions(imdgo.WithReplicationFactor(3)))
		n := c.Followers()[0]
		m := openPartitioned[int](t, n.Cache, "m", imdgo.Authoritative())
		ok(t, m.Set(ctx, "k", 1))
		c.WaitReady()
		c.Isolate(n.Name)
		defer c.Heal()
		time.Sleep(time.Second)
		_, err := m.Get(ctxWithin(time.Second), "k")
		wantErr(t, err, imdgo.ErrStale)
		_, err = m.GetMany(ctxWithin(time.Second), "k")
		wantErr(t, err, imdgo.ErrStale)
		_, err = m.TTL(ctxWithin(time.Second), "k")
		wantErr(t, err, imdgo.ErrStale)
	})
}

func TestChosenConsistencyReplacesTheContactOfAuthoritative(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		n := c.Followers()[0]
		plain := open[string, int](t, n.Cache, "m", imdgo.Authoritative())
		eventual := open[string, int](t, n.Cache, "m", imdgo.Authoritative(), imdgo.Eventual)
		bounded := open[string, int](t, n.Cache, "m", imdgo.MaxStaleness(time.Minute), imdgo.Authoritative())
		ok(t, plain.Set(ctx, "k", 1))
		c.Isolate(n.Name)
		defer c.Heal()
		time.Sleep(2 * time.Second)
		wantResults(t, result(plain.Get("k")), "1 true")
		_, err := plain.GetEntry(ctx, "k", imdgo.Eventual)
		ok(t, err)
		_, err = eventual.GetEntry(ctx, "k")
		ok(t, err)
		_, err = bounded.GetEntry(ctx, "k")
		ok(t, err)
	})
}

func TestFewReadsOfSessionsWaitForAQuorum(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		slowLinks(c, time.Millisecond)
		m := open[string, int](t, c.Followers()[0].Cache, "m", imdgo.Authoritative())
		waits := 0
		for range 1000 {
			start := time.Now()
			_, err := m.GetEntry(ctx, "k")
			wantErr(t, err, imdgo.ErrNotFound)
			if time.Since(start) > 0 {
				waits++
			}
			time.Sleep(9 * time.Millisecond)
		}
		atMost(t, "reads that waited in nine seconds", waits, 10)
	})
}

// readSessionDuring reads a session on n every 20 ms while f runs. Each read must succeed within two seconds, the
// limit of cachestore.
func readSessionDuring(t *testing.T, n *imdgotest.Node, f func()) {
	m := open[string, int](t, n.Cache, "m", imdgo.Authoritative())
	ok(t, m.Set(ctx, "k", 1))
	done := make(chan struct{})
	var reads sync.WaitGroup
	defer reads.Wait()
	defer close(done)
	reads.Go(func() {
		for tick := time.Tick(20 * time.Millisecond); !t.Failed(); {
			select {
			case <-done:
				return
			case <-tick:
			}
			reads.Go(func() {
				if _, err := m.GetEntry(ctxWithin(2*time.Second), "k"); err != nil {
					t.Errorf("reading on %s: %v", n.Name, err)
				}
			})
		}
	})
	f()
}

func TestSessionsStayReadableWhileTheLeaderFails(t *testing.T) {
	t.Parallel()
	for _, size := range []int{2, 3} {
		for name, fail := range map[string]func(*imdgotest.Cluster, string){
			"crash":   func(c *imdgotest.Cluster, leader string) { c.Kill(leader) },
			"silence": func(c *imdgotest.Cluster, leader string) { c.Isolate(leader) },
			"restart": func(c *imdgotest.Cluster, leader string) {
				c.Stop(leader)
				time.Sleep(2 * time.Second)
				c.Start(leader)
			},
			"crash and restart": func(c *imdgotest.Cluster, leader string) {
				c.Kill(leader)
				time.Sleep(5 * time.Second)
				c.Start(leader)
			},
		} {
			t.Run(fmt.Sprint(name, " of one of ", size), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					c := imdgotest.NewCluster(t, size)
					defer c.Heal()
					readSessionDuring(t, c.Followers()[0], func() {
						time.Sleep(2 * time.Second)
						fail(c, c.Leader().Name)
						time.Sleep(8 * time.Second)
					})
				})
			})
		}
	}
}

func TestOnlyAMaxStalenessAboveTheDefaultAcceptsADeletedSession(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		n := c.Followers()[0]
		writer := open[string, int](t, c.Leader().Cache, "m", imdgo.Authoritative())
		plain := open[string, int](t, n.Cache, "m", imdgo.Authoritative())
		for bound, want := range map[time.Duration]error{3: imdgo.ErrStale, 5: imdgo.ErrStale, 6: nil} {
			option := imdgo.MaxStaleness(bound * time.Second)
			bounded := open[string, int](t, n.Cache, "m", imdgo.Authoritative(), option)
			ok(t, plain.Set(ctx, "k", 1))
			c.Isolate(n.Name)
			ok(t, writer.Delete(ctx, "k"))
			_, err := bounded.GetEntry(ctxWithin(100*time.Millisecond), "k")
			wantErr(t, err, want)
			_, err = plain.GetEntry(ctxWithin(100*time.Millisecond), "k", option)
			wantErr(t, err, want)
			c.Heal()
			c.WaitReady()
		}
	})
}
