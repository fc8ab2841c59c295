package integration

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
)

const day = 24 * time.Hour

// hoursLeft returns the remaining TTL of an entry on n1, rounded to hours, or 0 if it does not expire.
func hoursLeft(t *testing.T, s *fixture, m mapOf[int], key string) time.Duration {
	t.Helper()
	time.Sleep(maxStoreWait)
	e, err := m.GetEntry(ctx, key, imdgo.Linearizable)
	ok(t, err)
	if e.ExpiresAt.IsZero() {
		return 0
	}
	return e.ExpiresAt.Sub(s.Clock().Node("n1").Now()).Round(time.Hour)
}

// A deployment empties a local cache, so a row that was changed without an invalidation is not stale forever.
func TestLoadedValueExpiresAfterADay(t *testing.T) {
	t.Parallel()
	forEachKind(t, "default", func(t *testing.T, s *fixture) {
		s.start(t)
		m := openOn[int](t, s, "n1")
		ok(t, m.Set(ctx, "written", 1))
		wantLoad(t, m, "loaded", loadValue(3), 3)
		keys := []string{"updated", "incremented"}
		_, err := m.GetOrLoadMany(ctx, keys, func(context.Context, []string) (map[string]int, error) {
			return valuesFor(keys, 1), nil
		})
		ok(t, err)
		time.Sleep(maxStoreWait)

		advance(s.Cluster, day-time.Hour)
		_, err = m.Update(ctx, "updated", setTo(2))
		ok(t, err)
		wantResults(t, result(m.Increment(ctx, "incremented", 1)), "2 <nil>")
		for _, key := range append(keys, "loaded") {
			wantResults(t, result(hoursLeft(t, s, m, key)), "1h0m0s")
		}

		advance(s.Cluster, 2*time.Hour)
		_, err = m.GetEntry(ctx, "loaded", imdgo.Linearizable)
		wantErr(t, err, imdgo.ErrNotFound)
		wantLoad(t, m, "loaded", loadValue(4), 4)
		wantResults(t, result(hoursLeft(t, s, m, "written")), "0s")
	})
}

func TestChosenExpiryReplacesTheDefaultOfLoads(t *testing.T) {
	t.Parallel()
	const month = 30 * day
	forEachKind(t, "options", func(t *testing.T, s *fixture) {
		s.start(t)
		for name, test := range map[string]struct {
			mapOption imdgo.MapOption
			options   []imdgo.WriteOption
			want      time.Duration
		}{
			"never":           {imdgo.TTL(0), nil, 0},
			"never, per call": {imdgo.S3FIFO, []imdgo.WriteOption{imdgo.TTL(0)}, 0},
			"TTL":             {imdgo.TTL(month), nil, month},
			"TTL per call":    {imdgo.S3FIFO, []imdgo.WriteOption{imdgo.TTL(month)}, month},
			"TTLFunc":         {imdgo.TTLFunc(func(string, int) time.Duration { return month }), nil, month},
			"MaxIdle":         {imdgo.MaxIdle(month), nil, month * 4 / 3},
		} {
			s.name = name
			m := openOn[int](t, s, "n1", test.mapOption)
			_, err := m.GetOrLoad(ctx, "k", loadValue(1), test.options...)
			ok(t, err)
			if got := hoursLeft(t, s, m, "k"); got != test.want {
				t.Errorf("%s: the value expires in %v, want %v", name, got, test.want)
			}
		}

		s.name = "never" // the map's TTL also applies to a handle without options
		m := openOn[int](t, s, "n2")
		wantLoad(t, m, "other", loadValue(1), 1)
		wantResults(t, result(hoursLeft(t, s, m, "other")), "0s")
	})
}

func TestPositiveDefaultTTLAppliesToLoads(t *testing.T) {
	t.Parallel()
	for configured, want := range map[time.Duration]time.Duration{0: day, time.Hour: time.Hour, 2 * day: 2 * day} {
		synctest.Test(t, func(t *testing.T) {
			c := imdgotest.NewCluster(t, 1, imdgotest.WithCacheOptions(imdgo.WithDefaultTTL(configured)))
			m := mapOn[int](t, c, "n1", "m")
			wantLoad(t, m, "k", loadValue(1), 1)
			wantResults(t, result(hoursLeft(t, &fixture{Cluster: c}, m, "k")), result(want))
		})
	}
}

func TestHitOfALoadedValueDoesNotAllocate(t *testing.T) {
	m := open[string, int](t, newSingleNode(t), "m")
	load := func(context.Context, string) (int, error) { return 1, nil }
	wantLoad(t, m, "k", load, 1)
	eventually(t, "the value is stored", func() bool { left, _ := m.TTL("k"); return left > 0 })
	hit := func() {
		m.Get("k")
		_, _ = m.GetOrLoad(ctx, "k", load)
	}
	atMost(t, "allocations", testing.AllocsPerRun(10_000, hit), 0)
}
