package integration

import (
	"context"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
)

// A member without the key's type cannot tell which partition the load will store its value in.
func TestToolDiscardsTheLoadOfAKeyWithPartitionKey(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		m, err := imdgo.OpenPartitionedMap[tenantKey, string](c.Node("n1").Cache, "tenants")
		ok(t, err)
		ok(t, m.Set(ctx, "other/x", ""))
		settle()
		tool := rawMap(t, c.Node("n2").Cache, "tenants")
		_, err = m.GetOrLoad(ctx, "acme/x", func(context.Context, tenantKey) (string, error) {
			return "old", tool.Delete(ctx, "acme/x")
		})
		ok(t, err)
		time.Sleep(5 * time.Second)
		got, err := m.GetOrLoad(ctx, "acme/x", func(context.Context, tenantKey) (string, error) { return "new", nil })
		wantResults(t, result(got, " ", err), "new <nil>")

		// The program's own handle can place a new key.
		ok(t, rawMap(t, c.Node("n1").Cache, "tenants").Set(ctx, "globex/x", []byte(`"set"`), nil))
		e, err := m.GetEntry(ctx, "globex/x", imdgo.Linearizable)
		wantResults(t, result(e.Value, " ", err), "set <nil>")
	})
}

// Other requests add ten keys for each one that the loop handles.
func TestPartitionedAllEndsDuringWrites(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const size = 200
		m := openPartitioned[string](t, newSingleNode(t), "pages", imdgo.MaxEntries(size))
		value := strings.Repeat("x", 10<<10) // so that a partition takes several pages
		next := 0
		addTen := func() {
			values := make(map[string]string)
			for range 10 {
				values[key(next)] = value
				next++
			}
			ok(t, m.SetMany(ctx, values))
		}
		for range size / 10 {
			addTen()
		}
		visited := 0
		for _, err := range m.All(ctx) {
			ok(t, err)
			visited++
			if visited > 2*size {
				t.Fatalf("a map of %d entries has yielded %d, and goes on", size, visited)
			}
			addTen()
		}
	})
}

// During the rollout that adds Authoritative, the entry's schema version changes with each release's Set.
func TestIncrementDuringSetsOfTwoReleases(t *testing.T) {
	t.Parallel()
	forEachKind(t, "", func(t *testing.T, s *fixture) {
		s.start(t)
		old := openOn[int](t, s, "n1", imdgo.NoEviction)
		next := openOn[int](t, s, "n2", imdgo.Authoritative())
		var writers sync.WaitGroup
		defer writers.Wait()
		for _, m := range []mapOf[int]{old, next} {
			writers.Go(func() {
				for range 30 {
					if err := m.Set(ctx, "k", 0); err != nil {
						t.Error(err)
					}
				}
			})
		}
		for range 30 {
			_, err := next.Increment(ctx, "k", 1)
			ok(t, err)
		}
	})
}
