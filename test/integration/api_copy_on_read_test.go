package integration

import (
	"context"
	"errors"
	"maps"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
)

func newLabeled(context.Context, string) (*model, error) {
	return &model{Labels: map[string]string{"team": "a"}}, nil
}

// takeOwnership modifies v, and fails the test if an earlier caller has.
func takeOwnership(t *testing.T, operation string, v *model) {
	t.Helper()
	if v == nil || v.Labels["team"] != "a" {
		t.Fatalf("%s returned %+v, want an unmodified value", operation, v)
	}
	v.Labels["team"] = operation
}

func TestCopyOnReadGivesEveryCallerItsOwnValue(t *testing.T) {
	t.Parallel()
	forEachKind(t, "", func(t *testing.T, s *fixture) {
		s.start(t)
		for _, node := range threeNodes {
			m := openOn[*model](t, s, node, flagsCodec, settingsCodec, imdgo.CopyOnRead())
			sharing := openOn[*model](t, s, node, flagsCodec, settingsCodec)
			for range 2 {
				v, err := m.GetOrLoad(ctx, node, newLabeled)
				ok(t, err)
				takeOwnership(t, "GetOrLoad", v)
				shared, err := sharing.GetEntry(ctx, node)
				ok(t, err)
				wantResults(t, shared.Value.Labels["team"], "a")
				e, err := m.GetEntry(ctx, node)
				ok(t, err)
				takeOwnership(t, "GetEntry", e.Value)
				fail := func(context.Context, []string) (map[string]*model, error) {
					return nil, errors.New("not cached")
				}
				many, err := m.GetOrLoadMany(ctx, []string{node}, fail)
				ok(t, err)
				takeOwnership(t, "GetOrLoadMany", many[node])
			}
		}
	})
}

func TestCopyOnReadCoversTheLocalReads(t *testing.T) {
	t.Parallel()
	c := newSingleNode(t)
	m := open[string, *model](t, c, "m", flagsCodec, settingsCodec, imdgo.CopyOnRead())
	v, _ := newLabeled(ctx, "k")
	ok(t, m.Set(ctx, "k", v))
	for range 2 {
		open[string, *model](t, c, "m", flagsCodec, settingsCodec).Get("k") // caches a decoded value
		v, _ := m.Get("k")
		takeOwnership(t, "Get", v)
		takeOwnership(t, "GetMany", m.GetMany("k")["k"])
		takeOwnership(t, "All", maps.Collect(m.All())["k"])
	}
}

// Callers that wait for one load get copies. If there can be none, they load for themselves.
func TestCopyOnReadDuringASharedLoad(t *testing.T) {
	t.Parallel()
	const callers = 4
	errDatabase := errors.New("database is down")
	for name, c := range map[string]struct {
		attribute     any
		err           error
		loads, values int
	}{
		"stored":      {"text", nil, 1, callers},
		"unencodable": {baseModel{}, nil, callers, callers},
		"failed":      {"text", errDatabase, 1, 1},
	} {
		forEachKind(t, name, func(t *testing.T, s *fixture) {
			s.start(t)
			m := openOn[*model](t, s, "n1", flagsCodec, settingsCodec, imdgo.CopyOnRead())
			var loads atomic.Int64
			load := func(context.Context, string) (*model, error) {
				loads.Add(1)
				time.Sleep(time.Second)
				return &model{Attributes: map[string]any{"a": c.attribute}}, c.err
			}
			var results [callers]*model
			var wg sync.WaitGroup
			for i := range results {
				wg.Go(func() {
					v, err := m.GetOrLoad(ctx, "k", load)
					if !errors.Is(err, c.err) {
						t.Errorf("GetOrLoad returned %v, want %v", err, c.err)
					}
					results[i] = v
				})
				synctest.Wait()
			}
			wg.Wait()
			distinct, values := make(map[*model]bool), 0
			for _, v := range results {
				if v != nil {
					distinct[v] = true
					values++
				}
			}
			wantResults(t, result(loads.Load(), values, len(distinct)), result(c.loads, c.values, c.values))
		})
	}
}
