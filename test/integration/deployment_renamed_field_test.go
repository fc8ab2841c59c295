package integration

import (
	"maps"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
)

func TestCanaryReportsARenamedField(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		type session struct{ AccountID, Role int }
		c := imdgotest.NewCluster(t, 3)
		old := open[string, any](t, c.Node("n1").Cache, "sessions")
		ok(t, old.SetMany(ctx, map[string]any{
			"removed": map[string]int{"AccountID": 7, "Role": 2, "Theme": 1},
			"added":   map[string]int{"AccountID": 7},
			"renamed": map[string]int{"UserID": 7, "Role": 2},
		}))
		canary := open[string, session](t, c.Node("n2").Cache, "sessions", imdgo.Authoritative(),
			imdgo.SchemaVersion(1))
		wantResults(t, readLatest[session](canary, "removed"), "{7 2}", readLatest[session](canary, "added"), "{7 0}")
		wantResolved(t, c, 0, "schema_mismatch")

		wantResults(t, readLatest[session](canary, "renamed"), "{0 2}")
		wantProblem(t, c.Node("n3"), "schema_mismatch",
			`unknown fields ["UserID"], and without the fields ["AccountID"] of integration.session`)
	})
}

// aliasedProduct is productV2 with the tag that its error suggests.
type aliasedProduct struct {
	Cents int `msgpack:"Price,alias:Cents"`
}

// In these specs, productV2 has renamed the field of productV1.
var renamedFieldSpecs = []spec{
	{"the entry is refused, and kept for a rollback", func(t *testing.T, s *fixture) {
		old := openOn[productV1](t, s, "n1", imdgo.Authoritative())
		next := openOn[productV2](t, s, "n2", imdgo.Authoritative())
		ok(t, old.Set(ctx, "k", productV1{7}))
		e, readErr := next.GetEntry(ctx, "k")
		_, updateErr := next.Update(ctx, "k", setTo(productV2{1}))
		_, _, deleteErr := next.GetAndDelete(ctx, "k")
		for _, fix := range []string{`msgpack:"Price,alias:Cents"`, "SchemaVersion(1)"} {
			for _, err := range []error{readErr, updateErr, deleteErr} {
				wantErr(t, err, imdgo.ErrMapMismatch)
				wantErrText(t, err, fix)
			}
			wantProblem(t, s.Node("n2"), "schema_mismatch", fix)
		}
		wantResults(t, result(next.SetIfAbsent(ctx, "k", productV2{1})), result(e.Version, false, nil),
			readLatest(old, "k"), "{7}", result(s.log.count("event=decode_failed")), "0")

		ok(t, next.Set(ctx, "k", productV2{8}))
		wantResults(t, readLatest(next, "k"), "{8}")
	}},
	{"an alias reads the entries of both releases, except those that were removed", func(t *testing.T, s *fixture) {
		old := openOn[productV1](t, s, "n1", imdgo.Authoritative(), keyAsTag[productV1]())
		next := openOn[productV2](t, s, "n2", imdgo.Authoritative(), keyAsTag[productV2]())
		ok(t, old.SetMany(ctx, map[string]productV1{"old": {1}, "deleted": {2}, "untagged": {3}}))
		ok(t, old.Set(ctx, "expired", productV1{4}, imdgo.TTL(time.Second)))
		ok(t, next.Set(ctx, "next", productV2{5}))
		ok(t, next.Delete(ctx, "deleted"))
		ok(t, s.Node("n2").Cache.DeleteTags(ctx, "untagged"))
		time.Sleep(2 * time.Second)

		fixed := openOn[aliasedProduct](t, s, "n3", imdgo.Authoritative(), keyAsTag[aliasedProduct]())
		wantResults(t, readLatest(fixed, "old"), "{1}", readLatest(fixed, "next"), "{5}",
			readLatest(fixed, "deleted"), "nothing", readLatest(fixed, "untagged"), "nothing",
			readLatest(fixed, "expired"), "nothing")
	}},
	{"a handle with an explicit version reads zero, and does not pass that on", func(t *testing.T, s *fixture) {
		ok(t, openOn[productV1](t, s, "n1", imdgo.Authoritative()).Set(ctx, "k", productV1{7}))
		for _, node := range threeNodes { // some hold a replica of the partition
			implied := openOn[productV2](t, s, node, imdgo.Authoritative())
			explicit := openOn[productV2](t, s, node, imdgo.Authoritative(), imdgo.SchemaVersion(1))
			for range 3 {
				wantResults(t, readLatest(explicit, "k"), "{0}")
				_, err := implied.GetEntry(ctx, "k")
				wantErr(t, err, imdgo.ErrMapMismatch)
			}
		}
	}},
	{"a write that replaces the entry counts on every node", func(t *testing.T, s *fixture) {
		old := openOn[productV1](t, s, "n1", imdgo.Authoritative())
		s.Delay("n1", "n2", 5*time.Millisecond)
		s.Delay("n2", "n3", 5*time.Millisecond)
		for i := range 12 {
			writer := openOn[productV2](t, s, threeNodes[i%3], imdgo.Authoritative())
			reader := openOn[productV2](t, s, threeNodes[(i+1)%3], imdgo.Authoritative())
			ok(t, old.Set(ctx, key(i), productV1{7}))
			settle()
			ok(t, writer.Set(ctx, key(i), productV2{8}))
			_, err := reader.GetEntry(ctx, key(i))
			ok(t, err)
		}
	}},
}

func keyAsTag[V any]() imdgo.MapOption {
	return imdgo.TagsFunc(func(key string, _ V) []string { return []string{key} })
}

func TestRenamedFieldIsNotReadAsZero(t *testing.T) {
	t.Parallel()
	checkSpecs(t, renamedFieldSpecs)
}

func TestReplicatedMapOmitsARenamedField(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newSingleNode(t)
		old := open[string, productV1](t, c, "m", imdgo.Authoritative())
		next := open[string, productV2](t, c, "m", imdgo.Authoritative())
		ok(t, old.SetMany(ctx, map[string]productV1{"k": {7}, "deleted": {7}}))
		ok(t, next.Set(ctx, "new", productV2{8}))
		wantResults(t, result(next.Get("k")), "{0} false", result(next.TTL("k")), "0s false",
			result(maps.Collect(next.All())), "map[new:{8}]")

		w := startWatcher(t, next, nil)
		ok(t, old.Delete(ctx, "deleted"))
		ok(t, old.Set(ctx, "login", productV1{7}))
		ok(t, old.Set(ctx, "new", productV1{9}))
		wantResults(t, w.take(), "again, Deleted new {0}")

		ok(t, open[string, productV2](t, c, "m").Set(ctx, "inherited", productV2{5}))
		ok(t, old.Set(ctx, "inherited", productV1{6}))
		wantResults(t, w.take(), "Set inherited {5}, Deleted inherited {5}")
	})
}

func TestPartitionedMapOmitsARenamedField(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newSingleNode(t)
		next := openPartitioned[productV2](t, c, "m", imdgo.Authoritative())
		ok(t, openPartitioned[productV1](t, c, "m", imdgo.Authoritative()).Set(ctx, "k", productV1{7}))
		ok(t, next.Set(ctx, "new", productV2{8}))
		_, err := next.Get(ctx, "k")
		wantErr(t, err, imdgo.ErrNotFound)
		_, err = next.TTL(ctx, "k")
		wantErr(t, err, imdgo.ErrNotFound)
		wantResults(t, result(next.GetMany(ctx, "k", "new")), "map[new:{8}] <nil>")
		for item, err := range next.All(ctx) {
			wantResults(t, result(item.Key, err), "new<nil>")
		}
	})
}
