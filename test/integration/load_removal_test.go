package integration

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo/imdgotest"
)

// gatedSource is a database with one row. A read blocks on the gate and returns the row as it was when the
// read started.
type gatedSource struct {
	row   atomic.Value
	gate  chan struct{}
	reads atomic.Int32
}

func newGatedSource(row string) *gatedSource {
	s := &gatedSource{gate: make(chan struct{})}
	s.row.Store(row)
	return s
}

func (s *gatedSource) read(context.Context, string) (string, error) {
	s.reads.Add(1)
	row := s.row.Load().(string)
	<-s.gate
	return row, nil
}

// callOverlapping calls GetOrLoad while a later load of the key may run as well. It gets the row of the load that ends
// first, so only its error is checked.
func (s *gatedSource) callOverlapping(t *testing.T, m mapOf[string], key string) {
	if _, err := m.GetOrLoad(ctx, key, s.read); err != nil {
		t.Error(err)
	}
}

// The removal reaches the leader before the loaded value does, but reaches the loading node after it.
func TestRemovalInFlightDiscardsLoad(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		leader, loading := c.Leader(), c.Followers()[0]
		c.Delay(leader.Name, loading.Name, 20*time.Millisecond)
		m, s := mapOn[string](t, c, loading.Name, "m"), newGatedSource("old")
		time.Sleep(time.Second)
		var callers sync.WaitGroup
		callers.Go(func() {
			if got, err := m.GetOrLoad(ctx, "k", s.read); got != "old" || err != nil {
				t.Error(got, err)
			}
		})
		time.Sleep(40 * time.Millisecond) // acquiring the lease takes a round trip
		settle()
		s.row.Store("new")
		ok(t, mapOn[string](t, c, leader.Name, "m").Delete(ctx, "k"))
		close(s.gate)
		callers.Wait()
		awaitStores()
		wantResults(t, readLatest(m, "k"), "nothing", result(loading.Cache.Stats().DiscardedLoads), "1")
		wantLoad(t, m, "k", s.read, "new")
	})
}

// A load reads the old row, and the entry is removed. Two of three nodes then lose their state, so the
// cluster forgets the removal.
func TestRemovalBeforeRecoveryDiscardsLoad(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		m, s := mapOn[string](t, c, "n1", "m"), newGatedSource("old")
		var callers sync.WaitGroup
		callers.Go(func() { s.callOverlapping(t, m, "k") })
		settle()
		s.row.Store("new")
		ok(t, m.Delete(ctx, "k"))
		for _, n := range []string{"n2", "n3"} {
			c.Kill(n)
		}
		for _, n := range []string{"n2", "n3"} {
			c.Start(n)
		}
		c.WaitReady()
		callers.Go(func() { wantLoad(t, m, "k", s.read, "new") })
		settle()
		close(s.gate)
		callers.Wait()
		awaitStores()
		for _, n := range c.Nodes() {
			if got, _ := mapOn[string](t, c, n.Name, "m").Get("k"); got != "new" {
				t.Errorf("%s: Get = %q, want the new row", n.Name, got)
			}
		}
	})
}
