package stored

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"google.golang.org/protobuf/proto"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/contrib/cachestore"
	"github.com/inelpandzic/imdgo/contrib/sessionstore"
)

const day = 24 * time.Hour

// openMaps opens the maps of the directory. Add maps freely, but change none, because the golden directories hold them.
func openMaps(t *testing.T, c *imdgo.Cache) []*fixture {
	asJSON := imdgo.Codec(json.Marshal, json.Unmarshal)
	asProtobuf := imdgo.Codec(proto.Marshal, proto.Unmarshal)
	sessionTags := imdgo.TagsFunc(func(key int, _ session) []string { return []string{"sessions", tag(key)} })
	cartTags := imdgo.TagsFunc(func(key cartKey, _ []int) []string { return []string{tag(key.Item)} })
	productTags := imdgo.TagsFunc(func(key userID, _ product) []string { return []string{tag(int(key))} })

	toUserID := func(n int) userID { return userID(n) }
	toUUID := func(n int) uuid.UUID { return uuid.UUID{15: byte(n)} }
	toCart := func(n int) cartKey { return cartKey{fmt.Sprint("customer ", n), n} }
	toList := func(n int) []int { return []int{n, -n} }
	toInt32 := func(n int) int32 { return int32(-n) }
	toUint64 := func(n int) uint64 { return 1<<63 + uint64(n) }

	return []*fixture{
		replicated(t, c, "", text, untyped).fixture(),
		replicated(t, c, "bytes", text, binary, imdgo.LRU, imdgo.MaxEntries(1000)).fixture(),
		replicated(t, c, "texts", toInt32, text, imdgo.TTL(2*day), imdgo.NoEviction).fixture(),
		replicated(t, c, "times", toUint64, moment, imdgo.SchemaVersion(7)).fixture(),
		replicated(t, c, "products", toUserID, newProduct, productTags).fixture().withTags(),
		replicated(t, c, "invoices", toUUID, newInvoice, imdgo.MaxBytes(64<<10)).fixture(),
		replicated(t, c, "tokens", text, newToken, asJSON).fixture(),
		replicated(t, c, "jobs", newOrderKey, newJob, asProtobuf).fixture(),
		replicated(t, c, "sessions", number, newSession, imdgo.Authoritative(), sessionTags).fixture().withTags(),
		replicated(t, c, "idle sessions", number, newSession, imdgo.MaxIdle(day)).fixture().withoutTTLs(),
		loaded(replicated(t, c, "loaded products", toUserID, newProduct, productTags)).withTags(),
		counted(replicated(t, c, "counters", text, number)),

		partitioned(t, c, "orders", newOrderKey, newJob, asProtobuf).fixture(),
		partitioned(t, c, "carts", toCart, toList, cartTags).fixture().withTags(),
		partitioned(t, c, "partitioned sessions", number, newSession, imdgo.Authoritative(), imdgo.TTL(day),
			sessionTags).fixture().withTags(),
		loaded(partitioned(t, c, "loaded tokens", text, newToken, asJSON)),
		counted(partitioned(t, c, "partitioned counters", text, number)),

		cacheStore(t, c, "cache store"),
		cacheStoreCounters(t, c, "cache store counters"),
		sessionStore(t, c, "session store"),
	}
}

// tag returns the tag that only entry i has. A hash function may treat long input differently, so the lengths vary.
func tag(i int) string {
	lengths := []int{0, 40, 130, 5000}
	return fmt.Sprint("user/", i, strings.Repeat("é", lengths[i%entriesPerStage%len(lengths)]/2))
}

// A stamp is what a map knows about an entry, apart from its value.
type stamp struct {
	Version   imdgo.Version
	ExpiresAt time.Time `json:",omitzero"`
}

// A fixture is a map without its types. Its keys and values are numbered.
type fixture struct {
	name    string
	hasTags bool // entry i has tag(i)
	hasTTLs bool // a write may have a TTL

	// set stores value n under key i. A ttl of 0 selects the map's default.
	set func(i, n int, ttl time.Duration) error
	// get returns an error unless key i has value n.
	get    func(i, n int) (stamp, error)
	remove func(i int) error
}

func (f *fixture) withTags() *fixture {
	f.hasTags = true
	return f
}

func (f *fixture) withoutTTLs() *fixture {
	f.hasTTLs = false
	return f
}

// anyMap is a Map or a PartitionedMap.
type anyMap[K imdgo.Key, V any] interface {
	Set(context.Context, K, V, ...imdgo.WriteOption) error
	GetEntry(context.Context, K, ...imdgo.ReadOption) (imdgo.Entry[V], error)
	GetOrLoad(context.Context, K, func(context.Context, K) (V, error), ...imdgo.WriteOption) (V, error)
	Increment(context.Context, K, V, ...imdgo.WriteOption) (V, error)
	Delete(context.Context, ...K) error
}

// typed is a map with the functions that produce its keys and values.
type typed[K imdgo.Key, V any] struct {
	anyMap[K, V]
	ctx   context.Context
	name  string
	key   func(int) K
	value func(int) V
}

func replicated[K imdgo.Key, V any](t *testing.T, c *imdgo.Cache, name string, key func(int) K, value func(int) V,
	opts ...imdgo.MapOption) typed[K, V] {
	m, err := imdgo.OpenMap[K, V](c, name, opts...)
	ok(t, err)
	return typed[K, V]{m, t.Context(), name, key, value}
}

func partitioned[K imdgo.Key, V any](t *testing.T, c *imdgo.Cache, name string, key func(int) K, value func(int) V,
	opts ...imdgo.MapOption) typed[K, V] {
	m, err := imdgo.OpenPartitionedMap[K, V](c, name, opts...)
	ok(t, err)
	return typed[K, V]{m, t.Context(), name, key, value}
}

func (m typed[K, V]) fixture() *fixture {
	return &fixture{
		name:    m.name,
		hasTTLs: true,
		set: func(i, n int, ttl time.Duration) error {
			return m.Set(m.ctx, m.key(i), m.value(n), writeOptions(ttl)...)
		},
		get: func(i, n int) (stamp, error) {
			e, err := m.GetEntry(m.ctx, m.key(i))
			if err != nil {
				return stamp{}, err
			}
			return stamp{e.Version, e.ExpiresAt}, compare(e.Value, m.value(n))
		},
		remove: func(i int) error { return m.Delete(m.ctx, m.key(i)) },
	}
}

func writeOptions(ttl time.Duration) []imdgo.WriteOption {
	if ttl == 0 {
		return nil
	}
	return []imdgo.WriteOption{imdgo.TTL(ttl)}
}

func compare(got, want any) error {
	isEqual := reflect.DeepEqual(got, want)
	if a, isJob := got.(job); isJob { // a protobuf message has internal state
		b := want.(job)
		isEqual = a.Name == b.Name && proto.Equal(a.Timeout, b.Timeout)
	}
	if !isEqual {
		return fmt.Errorf("got the value %+v, want %+v", got, want)
	}
	return nil
}

// loaded returns a fixture that writes with GetOrLoad.
func loaded[K imdgo.Key, V any](m typed[K, V]) *fixture {
	f := m.fixture()
	f.set = func(i, n int, ttl time.Duration) error {
		if err := f.remove(i); err != nil {
			return err
		}
		load := func(context.Context, K) (V, error) { return m.value(n), nil }
		_, err := m.GetOrLoad(m.ctx, m.key(i), load, writeOptions(ttl)...)
		time.Sleep(100 * time.Millisecond) // the value is stored in the background
		return err
	}
	return f
}

// counted returns a fixture that writes with Increment.
func counted(m typed[string, int]) *fixture {
	f := m.fixture()
	f.set = func(i, n int, ttl time.Duration) error {
		sum, err := m.Increment(m.ctx, m.key(i), 1000, writeOptions(ttl)...)
		if err != nil {
			return err
		}
		_, err = m.Increment(m.ctx, m.key(i), n-sum)
		return err
	}
	return f
}

func cacheStore(t *testing.T, c *imdgo.Cache, name string) *fixture {
	s, err := cachestore.New(c, name)
	ok(t, err)
	f := cacheStoreReader(t, s, name, binary)
	f.set = func(i, n int, ttl time.Duration) error { return s.Set(t.Context(), text(i), binary(n), ttl) }
	return f
}

func cacheStoreCounters(t *testing.T, c *imdgo.Cache, name string) *fixture {
	s, err := cachestore.New(c, name, imdgo.Authoritative())
	ok(t, err)
	f := cacheStoreReader(t, s, name, func(n int) []byte { return []byte(strconv.Itoa(n)) })
	f.set = func(i, n int, ttl time.Duration) error {
		sum, err := s.Increment(t.Context(), text(i), 1000, ttl)
		if err != nil {
			return err
		}
		_, err = s.Increment(t.Context(), text(i), int64(n)-sum, ttl)
		return err
	}
	return f
}

// cacheStoreReader returns a fixture that still lacks set.
func cacheStoreReader(t *testing.T, s *cachestore.Store, name string, value func(int) []byte) *fixture {
	return &fixture{
		name:    name,
		hasTTLs: true,
		get: func(i, n int) (stamp, error) {
			e, err := s.GetEntry(t.Context(), text(i))
			if err != nil {
				return stamp{}, err
			}
			return stamp{e.Version, e.ExpiresAt}, compare(e.Value, value(n))
		},
		remove: func(i int) error { return s.Delete(t.Context(), text(i)) },
	}
}

func sessionStore(t *testing.T, c *imdgo.Cache, name string) *fixture {
	s, err := sessionstore.New(c, name)
	ok(t, err)
	// The store returns no versions and no expiry times, so those come from its map.
	f := replicated(t, c, name, text, binary, imdgo.Authoritative()).fixture()
	getFromMap := f.get
	f.get = func(i, n int) (stamp, error) {
		data, found, err := s.Find(text(i))
		if err != nil {
			return stamp{}, err
		}
		if !found {
			return stamp{}, imdgo.ErrNotFound
		}
		stamp, err := getFromMap(i, n)
		return stamp, errors.Join(err, compare(data, binary(n)))
	}
	f.set = func(i, n int, ttl time.Duration) error {
		return s.Commit(text(i), binary(n), time.Now().Add(cmp.Or(ttl, day)))
	}
	f.remove = func(i int) error { return s.Delete(text(i)) }
	return f
}

// templates is the name of the invalidation map. Its values stay in the process, so the directory holds only its kind
// and its tracking entries.
const templates = "templates"

// loadTemplate reads from the invalidation map, and reports whether the read called its load function.
func loadTemplate(t *testing.T, c *imdgo.Cache) (hasLoaded bool) {
	m, err := imdgo.OpenInvalidationMap[int, string](c, templates)
	ok(t, err)
	_, err = m.GetOrLoad(t.Context(), 1, func(context.Context, int) (string, error) {
		hasLoaded = true
		return "page", nil
	})
	ok(t, err)
	return hasLoaded
}
