package integration

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
)

// canceledAfter returns a context without a deadline that is canceled after d.
func canceledAfter(d time.Duration) context.Context {
	canceled, cancel := context.WithCancel(ctx)
	time.AfterFunc(d, cancel)
	return canceled
}

// writeErrors returns the nonzero samples of imdgo_write_errors_total, by reason.
func writeErrors(c *imdgo.Cache) map[string]float64 {
	counts := make(map[string]float64)
	for _, m := range c.Cluster().Metrics() {
		for _, s := range m.Samples {
			if m.Name == "imdgo_write_errors_total" && s.Value > 0 {
				counts[s.Labels[0].Value] = s.Value
			}
		}
	}
	return counts
}

func TestCanceledCallIsNoTimeout(t *testing.T) {
	t.Parallel()
	forEachKind(t, "calls", func(t *testing.T, s *fixture) {
		s.start(t)
		cache, m := s.Node("n1").Cache, openOn[string](t, s, "n1")
		ok(t, m.Set(ctx, "other", "v"))
		for _, err := range callAllMethods(canceledContext(), m, "k") {
			wantCanceled(t, err)
		}
		_, err := m.GetOrLoad(canceledAfter(queryTime/2), "k", func(ctx context.Context, _ string) (string, error) {
			<-ctx.Done()
			return "", ctx.Err()
		})
		wantCanceled(t, err)
		wantCanceled(t, cache.WaitReady(canceledContext()))
		wantCanceled(t, cache.Cluster().Recover(canceledContext()))
		wantResults(t, result(writeErrors(cache)), "map[]")

		wantErr(t, m.Set(ctxWithin(0), "k", "v"), imdgo.ErrTimeout, context.DeadlineExceeded)
		wantResults(t, result(writeErrors(cache)), "map[timeout:1]")
	})
}

func TestCanceledWriteDuringAFaultKeepsItsReason(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		n := c.Followers()[0]
		m := open[string, int](t, n.Cache, "m")
		ok(t, m.Set(ctx, "k", 1))
		c.Delay(n.Name, c.Leader().Name, 50*time.Millisecond)
		err := m.Set(canceledAfter(10*time.Millisecond), "k", 2)
		wantCanceled(t, err)
		wantErr(t, err, imdgo.ErrUnknownOutcome)
		wantResults(t, result(writeErrors(n.Cache)), "map[unknown_outcome:1]")

		c.Stop(n.Name)
		c.Isolate(n.Name)
		defer c.Heal()
		starting := c.Start(n.Name).Cache
		err = open[string, int](t, starting, "m").Set(canceledAfter(time.Second), "k", 3)
		wantCanceled(t, err)
		wantErr(t, err, imdgo.ErrNoLeader)
		wantResults(t, result(writeErrors(starting)), "map[no_leader:1]")
	})
}

func TestCanceledCallOfAClientIsNoTimeout(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		m := open[string, int](t, newClient(t, c), "m")
		c.Isolate("job")
		wantCanceled(t, m.Invalidate(canceledAfter(time.Second), "k"))
	})
}
