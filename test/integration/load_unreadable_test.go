package integration

import (
	"context"
	"encoding/json"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo"
)

// JSON can write a field of an interface type, such as a protobuf oneof, but cannot read it.
func TestUnreadableLoadedValueIsNotStored(t *testing.T) {
	t.Parallel()
	type plan struct{ Period fmt.Stringer }
	forEachKind(t, "", func(t *testing.T, s *fixture) {
		s.start(t)
		m := openOn[plan](t, s, "n1", imdgo.Codec(json.Marshal, json.Unmarshal))
		for range 3 {
			v, err := m.GetOrLoad(ctx, "k", func(context.Context, string) (plan, error) { return plan{time.Hour}, nil })
			wantResults(t, result(v, err), "{1h0m0s} <nil>")
		}
		values, err := m.GetOrLoadMany(ctx, []string{"k", "free"},
			func(context.Context, []string) (map[string]plan, error) {
				return map[string]plan{"k": {time.Hour}, "free": {}}, nil
			})
		time.Sleep(time.Second)
		wantResults(t,
			result(values, err), "map[free:{<nil>} k:{1h0m0s}] <nil>",
			readLatest(m, "k"), "nothing",
			result(s.Node("n1").Cache.Stats().LoadStoreErrors), "4",
			result(s.log.count("value cannot be decoded")), "1")
		_, err = m.GetEntry(ctx, "free")
		ok(t, err)
	})
}

func TestMissDecodesItsValueOnce(t *testing.T) {
	t.Parallel()
	forEachKind(t, "", func(t *testing.T, s *fixture) {
		s.start(t)
		var calls atomic.Int64
		m := openOn[productV1](t, s, "n1", imdgo.Codec(json.Marshal, func(data []byte, v any) error {
			calls.Add(1)
			return json.Unmarshal(data, v)
		}))
		v, err := m.GetOrLoad(ctx, "k", loadValue(productV1{7}))
		time.Sleep(time.Second)
		wantResults(t, result(v, err), "{7} <nil>", result(calls.Load()), "1")
	})
}
