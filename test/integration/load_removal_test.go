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
		callers.Go(func() { // the node does not know of the removal yet
			if got, err := m.GetOrLoad(ctx, "k", s.read); got != "new" || err != nil {
				t.Errorf("caller that arrived after the removal got %q, %v", got, err)
			}
		})
		close(s.gate)
		callers.Wait()
		if got, found := m.Get("k"); found && got != "new" {
			t.Errorf("%q is stored", got)
		}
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
		call := func(want string) {
			callers.Go(func() {
				if got, err := m.GetOrLoad(ctx, "k", s.read); got != want || err != nil {
					t.Errorf("GetOrLoad returned %q, %v, want %q", got, err, want)
				}
			})
		}
		call("old")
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
		call("new")
		settle()
		close(s.gate)
		callers.Wait()
		ok(t, c.Converged(ctx))
		for _, n := range c.Nodes() {
			if got, _ := mapOn[string](t, c, n.Name, "m").Get("k"); got != "new" {
				t.Errorf("%s: Get = %q, want the new row", n.Name, got)
			}
		}
	})
}
