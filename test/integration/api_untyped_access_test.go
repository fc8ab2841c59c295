package integration

import (
	"bytes"
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/manage"
)

// typedMap is the subset of Map and PartitionedMap that these tests use.
type typedMap[K imdgo.Key, V any] interface {
	GetEntry(ctx context.Context, key K, opts ...imdgo.ReadOption) (imdgo.Entry[V], error)
	Set(ctx context.Context, key K, value V, opts ...imdgo.WriteOption) error
}

// A tool changes a value on every node. Programs with the Go type read the new value.
func TestToolEditsValueWithoutItsType(t *testing.T) {
	t.Parallel()
	edit := func(t *testing.T, c *imdgotest.Cluster, m typedMap[int, int]) {
		price, hour := 25, time.Hour
		ok(t, m.Set(ctx, -42, price, imdgo.TTL(hour)))
		for _, n := range c.Nodes() {
			settle()
			m := rawMap(t, n.Cache, "prices")
			e, err := m.Read(ctx, "-42", true)
			ok(t, err)
			if string(e.JSON) != fmt.Sprint(price) || e.Key != "-42" || e.ExpiresAt.IsZero() {
				t.Errorf("%s reads %s from %+v, want %v", n.Name, e.JSON, e, price)
			}
			price++
			now, stored, err := m.SetIfVersion(ctx, "-42", e.Version, fmt.Append(nil, price), &hour)
			wantApplied(t, "SetIfVersion", stored, err, true)
			_, stored, err = m.SetIfVersion(ctx, "-42", e.Version, e.JSON, nil)
			wantApplied(t, "SetIfVersion with an old version", stored, err, false)
			if now <= e.Version {
				t.Errorf("version %d follows %d", now, e.Version)
			}
		}
		got, err := m.GetEntry(ctx, -42, imdgo.Linearizable)
		ok(t, err)
		if got.Value != price {
			t.Errorf("the program reads %v, want %v", got.Value, price)
		}
	}
	t.Run("replicated", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			c := imdgotest.NewCluster(t, 3)
			edit(t, c, open[int, int](t, c.Leader().Cache, "prices"))
		})
	})
	t.Run("partitioned", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			c := imdgotest.NewCluster(t, 3)
			m, err := imdgo.OpenPartitionedMap[int, int](c.Leader().Cache, "prices")
			ok(t, err)
			edit(t, c, m)
		})
	})
}

func TestRawMethodsMatchTypedMethods(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newSingleNode(t)
		ok(t, open[string, string](t, c, "texts", imdgo.TTL(time.Minute)).Set(ctx, "a", "1"))
		m := rawMap(t, c, "texts")
		now, stored, err := m.SetIfVersion(ctx, "a", 0, []byte(`"2"`), nil)
		wantApplied(t, "SetIfVersion for a missing entry", stored, err, false)
		deleted, err := m.DeleteIfVersion(ctx, "a", now+1)
		wantApplied(t, "DeleteIfVersion with another version", deleted, err, false)
		found, err := m.Persist(ctx, "a")
		wantApplied(t, "Persist", found, err, true)
		found, err = m.Expire(ctx, "a", time.Second)
		wantApplied(t, "Expire", found, err, true)
		ok(t, m.Set(ctx, "b", []byte(`"3"`), nil))
		if e, err := m.Read(ctx, "b", false); err != nil || time.Until(e.ExpiresAt) != time.Minute ||
			string(e.Stored) != "3" || string(e.JSON) != `"3"` {
			t.Errorf("an entry without a TTL of its own: %+v, %v", e, err)
		}
		deleted, err = m.DeleteIfVersion(ctx, "a", now)
		wantApplied(t, "DeleteIfVersion", deleted, err, true)
		ok(t, m.Delete(ctx, "a", "b"))
		ok(t, m.Set(ctx, "c", []byte(`""`), nil))
		ok(t, m.Clear(ctx))
		_, err = m.Read(ctx, "c", false)
		wantErr(t, err, imdgo.ErrNotFound)
	})
}

func TestRawRejectsInvalidInput(t *testing.T) {
	t.Parallel()
	c := newSingleNode(t)
	ok(t, open[int, int](t, c, "numbers").Set(ctx, 1, 2))
	ok(t, open[string, []byte](t, c, "bytes").Set(ctx, "a", nil))
	_, err := manage.Of(c).Map("unknown")
	wantErr(t, err, imdgo.ErrNotFound)
	_, err = manage.Of(c).Map("\x00partitions")
	wantErr(t, err, imdgo.ErrNotFound)
	_, err = rawMap(t, c, "numbers").Read(ctx, "one", false)
	wantErr(t, err, imdgo.ErrInvalid)
	wantErr(t, rawMap(t, c, "numbers").Set(ctx, "1", []byte("{"), nil), imdgo.ErrInvalid)
	err = rawMap(t, c, "numbers").Set(ctx, "1", []byte(`{"Name": "Ada"}`), nil)
	wantErr(t, err, imdgo.ErrInvalid)
	if !strings.Contains(err.Error(), "delete the entry") {
		t.Errorf("error does not suggest a remedy: %v", err)
	}
	wantErr(t, rawMap(t, c, "bytes").Set(ctx, "a", []byte("5"), nil), imdgo.ErrInvalid)
	_, _, err = rawMap(t, c, "bytes").Scan(ctx, "", "no cursor", 1)
	wantErr(t, err, imdgo.ErrInvalid)
	_, _, err = rawMap(t, c, "bytes").Scan(ctx, "", "", 0)
	wantErr(t, err, imdgo.ErrInvalid)
	_, err = rawMap(t, c, "").Read(ctx, "a", false) // the default map always exists
	wantErr(t, err, imdgo.ErrNotFound)
}

// scanAll reads a map in pages and fails the test if a key is missing or duplicated.
func scanAll(t *testing.T, m *manage.Map, prefix string, limit, want int) {
	t.Helper()
	seen, cursor := make(map[string]bool), ""
	for {
		page, next, err := m.Scan(ctx, prefix, cursor, limit)
		ok(t, err)
		if len(page) > limit {
			t.Errorf("a page of %d entries, the limit is %d", len(page), limit)
		}
		for _, e := range page {
			if seen[e.Key] || !strings.HasPrefix(e.Key, prefix) || string(e.JSON) != `"`+e.Key+`"` || e.Version == 0 {
				t.Errorf("got %+v, seen before: %v", e, seen[e.Key])
			}
			seen[e.Key] = true
		}
		cursor = next
		if next == "" {
			break
		}
	}
	if len(seen) != want {
		t.Errorf("found %d entries with the prefix %q, want %d", len(seen), prefix, want)
	}
}

func TestScanReturnsEveryEntryOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		all := make(map[string]string)
		for i := range 1500 {
			all[fmt.Sprintf("key-%04d", i)] = fmt.Sprintf("key-%04d", i)
		}
		ok(t, mapOn[string](t, c, "n1", "replicated").SetMany(ctx, all))
		ok(t, openPartitioned[string](t, c.Node("n1").Cache, "partitioned").SetMany(ctx, all))
		settle()
		for _, n := range c.Nodes() {
			for _, name := range []string{"replicated", "partitioned"} {
				m := rawMap(t, n.Cache, name)
				scanAll(t, m, "", 100, 1500)
				scanAll(t, m, "key-12", 7, 100)
				scanAll(t, m, "none", 1000, 0)
			}
		}
		_, next, err := rawMap(t, c.Node("n1").Cache, "replicated").Scan(ctx, "", "", 1)
		ok(t, err)
		_, _, err = rawMap(t, c.Node("n2").Cache, "replicated").Scan(ctx, "", next, 1)
		wantErr(t, err, imdgo.ErrAborted)
	})
}

func TestScanBoundsTheSizeOfAPage(t *testing.T) {
	t.Parallel()
	c := newSingleNode(t, imdgo.WithMemoryBytes(64<<20))
	m := open[string, []byte](t, c, "large")
	for text, want := range map[string]int{"x": 2, "\x00": 1} { // in JSON, a zero byte takes six bytes
		for i := range 8 {
			ok(t, m.Set(ctx, fmt.Sprint(i), bytes.Repeat([]byte(text), 600<<10)))
		}
		page, next, err := rawMap(t, c, "large").Scan(ctx, "", "", manage.MaxScan)
		ok(t, err)
		if len(page) != want || next == "" {
			t.Errorf("page has %d entries with 600 KiB of %q, next cursor %q", len(page), text, next)
		}
	}
}

type tenantKey string

func (k tenantKey) PartitionKey() string { tenant, _, _ := strings.Cut(string(k), "/"); return tenant }

// In such a map, a key's partition depends on its Go type. A tool can find existing entries, but cannot add
// one, because it might pick the wrong partition.
func TestRawFindsKeysWithPartitionKey(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		m, err := imdgo.OpenPartitionedMap[tenantKey, string](c.Node("n1").Cache, "tenants")
		ok(t, err)
		for i := range 20 {
			ok(t, m.Set(ctx, tenantKey(fmt.Sprintf("t%d/x", i)), "old"))
		}
		r := rawMap(t, c.Node("n2").Cache, "tenants")
		for i := range 20 {
			key := fmt.Sprintf("t%d/x", i)
			ok(t, r.Set(ctx, key, []byte(`"new"`), nil))
			if e, err := m.GetEntry(ctx, tenantKey(key), imdgo.Linearizable); err != nil || e.Value != "new" {
				t.Errorf("%s is %q, %v", key, e.Value, err)
			}
		}
		wantErr(t, r.Set(ctx, "t99/x", []byte(`"new"`), nil), imdgo.ErrNotFound)
		ok(t, r.Delete(ctx, "t99/x", "t1/x"))
		_, err = m.GetEntry(ctx, "t1/x", imdgo.Linearizable)
		wantErr(t, err, imdgo.ErrNotFound)
		_, err = imdgo.OpenPartitionedMap[string, string](c.Node("n1").Cache, "tenants")
		wantErr(t, err, imdgo.ErrMapMismatch)
	})
}

// A partition that holds no entry of the map does not know the map's TTL. A tool must not write an entry
// there that never expires.
func TestRawWritesUseMapTTL(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		for _, name := range []string{"replicated", "partitioned"} {
			if name == "replicated" {
				ok(t, open[string, string](t, c.Node("n1").Cache, name, imdgo.TTL(time.Minute)).Set(ctx, "a", "x"))
			} else {
				ok(t, openPartitioned[string](t, c.Node("n1").Cache, name, imdgo.TTL(time.Minute)).Set(ctx, "a", "x"))
			}
			settle()
			m := rawMap(t, c.Node("n3").Cache, name)
			for round := range 2 {
				for i := range 40 {
					ok(t, m.Set(ctx, fmt.Sprint(i), []byte(`"x"`), nil))
					if e, err := m.Read(ctx, fmt.Sprint(i), true); err != nil || e.ExpiresAt.IsZero() {
						t.Fatalf("round %d: key %d in the %s map has no TTL: %+v, %v", round, i, name, e, err)
					}
				}
				// The next write recreates the map with its options.
				ok(t, c.Node("n2").Cache.Cluster().Drop(ctx, name))
			}
		}
	})
}
