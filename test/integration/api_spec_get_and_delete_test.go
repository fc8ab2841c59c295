package integration

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo"
)

const absent = "0 false <nil>"

var getAndDeleteSpecs = []spec{
	{"exactly one caller gets the value", func(t *testing.T, s *fixture) {
		all := openOnAll(t, s)
		for token := 1; token <= 20; token++ {
			ok(t, all[token%3].Set(ctx, "k", token))
			var winners atomic.Int64
			var calling sync.WaitGroup
			for i := range 9 {
				calling.Go(func() {
					got := result(all[i%3].GetAndDelete(ctx, "k"))
					if got != absent {
						winners.Add(1)
						wantResults(t, got, result(token, true, nil))
					}
				})
			}
			calling.Wait()
			wantResults(t, result(winners.Load()), "1", readLatest(all[0], "k"), "nothing")
		}
	}},
	{"a node that lags gets the latest value", func(t *testing.T, s *fixture) {
		all := openOnAll(t, s)
		lagging := s.Followers()[0]
		writer := handleOn(all, s.Leader())
		for _, n := range s.Nodes() {
			if n != lagging {
				s.Delay(n.Name, lagging.Name, 50*time.Millisecond)
				defer s.Delay(n.Name, lagging.Name, 0)
			}
		}
		for _, key := range manyKeys("", 8) {
			ok(t, writer.Set(ctx, key, 1))
			wantResults(t, result(handleOn(all, lagging).GetAndDelete(ctx, key)), "1 true <nil>")
			ok(t, writer.Set(ctx, key, 2))
			time.Sleep(200 * time.Millisecond)
			ok(t, writer.Set(ctx, key, 3))
			wantResults(t, result(handleOn(all, lagging).GetAndDelete(ctx, key)), "3 true <nil>")
		}
	}},
	{"an expired entry is absent", func(t *testing.T, s *fixture) {
		m := openOn[int](t, s, "n1")
		ok(t, m.Set(ctx, "k", 1, imdgo.TTL(10*time.Millisecond)))
		time.Sleep(11 * time.Millisecond)
		wantResults(t, result(m.GetAndDelete(ctx, "k")), absent)
	}},
	{"a map with MaxIdle does not renew the entry", func(t *testing.T, s *fixture) {
		m := openOn[int](t, s, "n1", imdgo.MaxIdle(time.Minute))
		ok(t, m.Set(ctx, "k", 1))
		wantResults(t, result(m.GetAndDelete(ctx, "k")), "1 true <nil>", readLatest(m, "k"), "nothing")
	}},
	{"a value that was just loaded is found once", func(t *testing.T, s *fixture) {
		m := openOn[int](t, s, "n1")
		_, err := m.GetOrLoad(ctx, "k", func(context.Context, string) (int, error) { return 1, nil })
		ok(t, err)
		wantResults(t, result(m.GetAndDelete(ctx, "k")), "1 true <nil>")
		time.Sleep(time.Second)
		wantResults(t, result(m.GetAndDelete(ctx, "k")), absent)
	}},
	{"an entry whose invalidation is pending is absent", func(t *testing.T, s *fixture) {
		m := openOn[int](t, s, "n1")
		ok(t, m.Set(ctx, "k", 1))
		canceled, cancel := context.WithCancel(ctx)
		cancel()
		ok(t, m.Invalidate(canceled, "k"))
		wantResults(t, result(m.GetAndDelete(ctx, "k")), absent)
	}},
	{"an entry that the map cannot read stays", func(t *testing.T, s *fixture) {
		m := openOn[int](t, s, "n1", imdgo.SchemaVersion(1))
		ok(t, m.Set(ctx, "k", 300))
		_, found, err := openOn[int](t, s, "n2", imdgo.SchemaVersion(2)).GetAndDelete(ctx, "k")
		wantErr(t, err, imdgo.ErrMapMismatch)
		_, fits, err := openOn[int8](t, s, "n2", imdgo.SchemaVersion(1)).GetAndDelete(ctx, "k")
		wantErr(t, err, imdgo.ErrMapMismatch)
		tags := imdgo.TagsFunc(func(string, int) []string { return nil })
		wantResults(t,
			result(found, fits), "false false",
			result(openOn[int](t, s, "n2", imdgo.SchemaVersion(1), tags).GetAndDelete(ctx, "k")), absent,
			result(m.GetAndDelete(ctx, "k")), "300 true <nil>")
	}},
	{"a node that is cut off returns no value", func(t *testing.T, s *fixture) {
		all := openOnAll(t, s)
		ok(t, all[0].Set(ctx, "k", 1))
		settle()
		s.Isolate("n1")
		v, found, err := all[0].GetAndDelete(ctxWithin(queryTime), "k")
		wantResults(t, result(v, found, err != nil), "0 false true")
	}},
}
