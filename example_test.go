package imdgo_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"os"
	"slices"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
)

// The same program runs on three hosts. Each node finds its own address in the list of members.
func Example() {
	store, err := imdgo.New(
		imdgo.WithMembers("192.168.10.1", "192.168.10.2", "192.168.10.3"),
		imdgo.WithSecret(os.Getenv("CACHE_SECRET")))
	if err != nil {
		log.Fatal(err)
	}
	defer store.Close()

	// On one host:
	if err := store.Set("my-key", "and my value which can be anything, not just string"); err != nil {
		log.Fatal(err)
	}
	// On another host, a fraction of a millisecond later:
	if val, ok := store.Get("my-key"); ok {
		fmt.Println(val)
	}
}

// Without members, New returns a cache of one node that opens no port. Use it in tests and for
// services with a single instance.
func ExampleNew() {
	cache, err := imdgo.New()
	if err != nil {
		log.Fatal(err)
	}
	defer cache.Close()

	if err := cache.Set("greeting", "hello"); err != nil {
		log.Fatal(err)
	}
	value, ok := cache.Get("greeting")
	fmt.Println(value, ok)
	// Output: hello true
}

// The Config of the original imdgo still works.
func ExampleNew_config() {
	c := &imdgo.Config{LogLevel: "error"}
	store, err := imdgo.New(c)
	if err != nil {
		log.Fatal(err)
	}
	defer store.Close()

	_ = store.Set("my-key", 42)
	val, _ := store.Get("my-key")
	fmt.Printf("%v, as %T\n", val, val)
	// Output: 42, as int64
}

// A service in production may use these options.
func ExampleNew_options() {
	cache, err := imdgo.New(
		imdgo.WithClusterName("production"),
		imdgo.WithMembers("cache-1.internal", "cache-2.internal", "cache-3.internal:7000"),
		imdgo.WithBindAddr(":6701"),
		imdgo.WithAdvertiseAddr("cache-1.internal"),
		imdgo.WithSecret(os.Getenv("CACHE_SECRET")),
		imdgo.WithDefaultTTL(10*time.Minute),
		imdgo.WithTimeout(2*time.Second),
		imdgo.WithMaxValueSize(64<<10),
		imdgo.WithLogger(slog.New(slog.NewJSONHandler(os.Stderr, nil))),
	)
	if err != nil {
		log.Fatal(err)
	}
	defer cache.Close()
}

// The error of New quotes the invalid option.
func ExampleNew_invalid() {
	_, err := imdgo.New(imdgo.WithMembers("10.0.0.2:http"))
	fmt.Println(errors.Is(err, imdgo.ErrInvalid))
	fmt.Println(err)
	// Output:
	// true
	// imdgo: invalid: member 1 of ["10.0.0.2:http"]: address "10.0.0.2:http": "http" is not a port
}

func ExampleCache_Set() {
	cache := newCache()
	defer cache.Close()

	fmt.Println(cache.Set("token", "4711", imdgo.TTL(time.Hour)))
	fmt.Println(cache.Get("token"))
	// Output:
	// <nil>
	// 4711 true
}

// The cache does not store Go types. Get returns integers as int64, slices as []any, and structs as
// map[string]any. A typed map returns the original types, see OpenMap.
func ExampleCache_Get() {
	cache := newCache()
	defer cache.Close()

	_ = cache.Set("user", struct {
		Name string
		Age  int
	}{"Ada", 36})
	user, ok := cache.Get("user")
	fmt.Println(user, ok)

	nobody, ok := cache.Get("nobody")
	fmt.Println(nobody, ok)
	// Output:
	// map[Age:36 Name:Ada] true
	// <nil> false
}

func ExampleCache_Delete() {
	cache := newCache()
	defer cache.Close()

	_ = cache.Set("a", 1)
	_ = cache.Set("b", 2)
	fmt.Println(cache.Delete("a"), cache.Delete("missing key"))
	fmt.Println(cache.Count())
	// Output:
	// <nil> <nil>
	// 1
}

func ExampleCache_Count() {
	cache := newCache()
	defer cache.Close()

	for _, key := range []string{"a", "b", "a"} {
		_ = cache.Set(key, true)
	}
	fmt.Println(cache.Count())
	// Output: 2
}

// A startup probe calls WaitReady with a short deadline.
func ExampleCache_WaitReady() {
	cache := newCache()
	defer cache.Close()

	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	fmt.Println(cache.WaitReady(ctx))
	// Output: <nil>
}

// A readiness probe asks Readable. A liveness probe asks whether the cache has stopped. Both
// succeed while the cluster elects a leader.
func ExampleCache_Readable() {
	cache := newCache()
	ready := func() bool { return cache.Readable() == nil }
	alive := func() bool { return !errors.Is(cache.Readable(), imdgo.ErrClosed) }

	_ = cache.Set("key", "value") // waits until there is a leader
	fmt.Println(ready(), alive())
	_ = cache.Close()
	fmt.Println(ready(), alive())
	// Output:
	// true true
	// false false
}

func ExampleCache_Stats() {
	cache := newCache()
	defer cache.Close()

	_ = cache.Set("key", "value")
	cache.Get("key")
	cache.Get("another")
	s := cache.Stats()
	fmt.Println(s.Role, s.Entries, s.UsedBytes > 0)
	fmt.Println(s.Hits, "hit,", s.Misses, "miss")
	// Output:
	// leader 1 true
	// 1 hit, 1 miss
}

// Replicas at the same index have the same hash. Compare the hashes of two nodes to verify this.
func ExampleCluster_Members() {
	cache, err := imdgo.New()
	if err != nil {
		log.Fatal(err)
	}
	defer cache.Close()
	if err := cache.WaitReady(context.Background()); err != nil {
		log.Fatal(err)
	}

	for _, m := range cache.Cluster().Members() {
		fmt.Printf("%s is a %v, %d entries behind %s\n", m.Address, m.Role, m.LagEntries, m.Error)
	}
	// Output: local:6701 is a leader, 0 entries behind
}

// The leader hands over before its machine is serviced. Here, it is the only node.
func ExampleCluster_TransferLeadership() {
	cache := newCache()
	defer cache.Close()
	if err := cache.WaitReady(context.Background()); err != nil {
		log.Fatal(err)
	}

	leader := cache.Stats().Leader
	fmt.Println(cache.Cluster().TransferLeadership(context.Background(), leader))
	// Output: <nil>
}

// A deployment takes a node out of service before it ends the process. The only node cannot be
// drained.
func ExampleCluster_Drain() {
	cache := newCache()
	defer cache.Close()
	if err := cache.WaitReady(context.Background()); err != nil {
		log.Fatal(err)
	}

	err := cache.Cluster().Drain(context.Background(), cache.Stats().NodeID)
	fmt.Println(errors.Is(err, imdgo.ErrRejected))
	// Output: true
}

// Remove all members whose machines are gone.
func ExampleCluster_Remove() {
	cache := newCache()
	defer cache.Close()
	if err := cache.WaitReady(context.Background()); err != nil {
		log.Fatal(err)
	}

	for _, m := range cache.Cluster().Members() {
		if m.Error == "" {
			continue // the member answers
		}
		if err := cache.Cluster().Remove(context.Background(), m.NodeID); err != nil {
			log.Fatal(err)
		}
	}
	fmt.Println(len(cache.Cluster().Members()))
	// Output: 1
}

// Recover is refused while the cluster can go on by itself.
func ExampleCluster_Recover() {
	cache, err := imdgo.New()
	if err != nil {
		log.Fatal(err)
	}
	defer cache.Close()

	err = cache.Cluster().Recover(context.Background())
	fmt.Println(errors.Is(err, imdgo.ErrRejected))
	// Output: true
}

func ExampleCache_StateHash() {
	cache := newCache()
	defer cache.Close()

	_ = cache.Set("key", "one")
	index, hash := cache.StateHash()
	_ = cache.Set("key", "two")
	later, other := cache.StateHash()
	fmt.Println(later > index, other != hash)
	// Output: true true
}

// Call Leave if a node will not return. Then the other nodes do not count on its vote any more.
func ExampleCache_Leave() {
	cache := newCache()

	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	fmt.Println(cache.Leave(ctx))
	fmt.Println(cache.Stats().Role)
	// Output:
	// <nil>
	// closed
}

func ExampleCache_Close() {
	cache := newCache()
	_ = cache.Set("key", "value")

	fmt.Println(cache.Close(), cache.Close()) // the second call does nothing
	fmt.Println(cache.Get("key"))
	fmt.Println(errors.Is(cache.Set("key", "value"), imdgo.ErrClosed))
	// Output:
	// <nil> <nil>
	// <nil> false
	// true
}

// Session is an example of a value. All its fields are exported.
type Session struct {
	User  string
	Roles []string
}

// A typed map returns structs as structs. Writes without a TTL use the TTL of the map.
func ExampleOpenMap() {
	cache := newCache()
	defer cache.Close()

	sessions, err := imdgo.OpenMap[string, Session](cache, "sessions", imdgo.TTL(30*time.Minute))
	if err != nil {
		log.Fatal(err)
	}
	ctx := context.Background()
	_ = sessions.Set(ctx, "s-1", Session{User: "Ada", Roles: []string{"admin"}})
	s, ok := sessions.Get("s-1")
	fmt.Println(s.User, s.Roles, ok)

	left, _ := sessions.TTL("s-1")
	fmt.Println(left.Round(time.Minute))
	// Output:
	// Ada [admin] true
	// 30m0s
}

// OpenMap refuses types that cannot be decoded again. The error names the field.
func ExampleOpenMap_invalid() {
	cache := newCache()
	defer cache.Close()

	type account struct {
		Owner   string
		balance int // an unexported field would be lost
	}
	_ = account{balance: 1}
	_, err := imdgo.OpenMap[int, account](cache, "accounts")
	fmt.Println(errors.Is(err, imdgo.ErrInvalid))
	// Output: true
}

// All nodes must open a map with the same type of keys. OpenMap returns an error if this node knows
// the map with other keys. Otherwise the first write returns the error.
func ExampleOpenMap_mismatch() {
	cache := newCache()
	defer cache.Close()

	_, err := imdgo.OpenMap[string, int](cache, "visits")
	fmt.Println(err)
	_, err = imdgo.OpenMap[int, int](cache, "visits")
	fmt.Println(errors.Is(err, imdgo.ErrMapMismatch))
	// Output:
	// <nil>
	// true
}

// An entry expires after its TTL. This example uses a clock for tests, see imdgotest.Clock. Without
// WithClock, the cache uses the clock of the machine.
func ExampleTTL() {
	clock := imdgotest.NewClock()
	cache := newCache(imdgo.WithClock(clock.Node("n1")))
	defer cache.Close()

	_ = cache.Set("code", "4711", imdgo.TTL(5*time.Minute))
	_ = cache.Set("motto", "for ever")

	clock.Advance(4 * time.Minute)
	fmt.Println(cache.Get("code"))
	clock.Advance(2 * time.Minute)
	fmt.Println(cache.Get("code"))
	fmt.Println(cache.Get("motto"))
	// Output:
	// 4711 true
	// <nil> false
	// for ever true
}

// TTL(0) overrides the default TTL. The entry has no deadline.
func ExampleTTL_none() {
	cache := newCache(imdgo.WithDefaultTTL(time.Minute))
	defer cache.Close()

	words := openMap[string, string](cache, "words")
	ctx := context.Background()
	_ = words.Set(ctx, "fleeting", "gone in a minute")
	_ = words.Set(ctx, "lasting", "stays", imdgo.TTL(0))
	left, _ := words.TTL("fleeting")
	fmt.Println(left.Round(time.Minute))
	fmt.Println(words.TTL("lasting"))
	// Output:
	// 1m0s
	// 0s true
}

// Keys can have any string or integer type.
func ExampleMap_Set() {
	cache := newCache()
	defer cache.Close()

	type UserID uint64
	names := openMap[UserID, string](cache, "names")
	ctx := context.Background()
	fmt.Println(names.Set(ctx, 7, "Grace"))
	fmt.Println(names.Set(ctx, 7, "Grace Hopper", imdgo.TTL(time.Hour))) // replaces the value and the deadline
	fmt.Println(names.Get(7))
	// Output:
	// <nil>
	// <nil>
	// Grace Hopper true
}

// Get reads the memory of this node. It does not block, and cannot fail.
func ExampleMap_Get() {
	cache := newCache()
	defer cache.Close()

	stock := openMap[string, int](cache, "stock")
	_ = stock.Set(context.Background(), "apples", 12)
	fmt.Println(stock.Get("apples"))
	fmt.Println(stock.Get("pears"))
	// Output:
	// 12 true
	// 0 false
}

// A linearizable read sees all writes that any node acknowledged before the read began.
func ExampleMap_GetEntry() {
	cache := newCache()
	defer cache.Close()

	stock := openMap[string, int](cache, "stock")
	ctx := context.Background()
	_ = stock.Set(ctx, "apples", 12)

	entry, err := stock.GetEntry(ctx, "apples", imdgo.Linearizable)
	fmt.Println(entry.Value, entry.Version > 0, entry.ExpiresAt.IsZero(), err)

	_, err = stock.GetEntry(ctx, "pears", imdgo.Linearizable)
	fmt.Println(errors.Is(err, imdgo.ErrNotFound))
	// Output:
	// 12 true true <nil>
	// true
}

// An editor saves a page only if nobody else has saved it since the editor opened it. To change a
// value in one step, use Update.
func ExampleMap_SetIfVersion() {
	cache := newCache()
	defer cache.Close()

	ctx := context.Background()
	pages := openMap[string, string](cache, "pages")
	opened, _ := pages.GetEntry(ctx, "home") // a missing entry has version 0
	for _, text := range []string{"by Ada", "by Grace"} {
		_, saved, err := pages.SetIfVersion(ctx, "home", opened.Version, text)
		fmt.Println(saved, err)
	}
	fmt.Println(pages.Get("home"))
	// Output:
	// true <nil>
	// false <nil>
	// by Ada true
}

// SetIfAbsent can take a lock. The first node that stores the entry has the lock. If that node
// dies, the lock ends after its TTL. A node that pauses for longer than the TTL loses the lock and
// does not notice. So the protected resource should check the version.
func ExampleMap_SetIfAbsent() {
	cache := newCache()
	defer cache.Close()

	locks := openMap[string, string](cache, "locks", imdgo.TTL(30*time.Second))
	ctx := context.Background()
	mine, locked, err := locks.SetIfAbsent(ctx, "nightly-job", "node 1")
	fmt.Println(locked, err)

	_, locked, err = locks.SetIfAbsent(ctx, "nightly-job", "node 2")
	fmt.Println(locked, err)

	released, err := locks.DeleteIfVersion(ctx, "nightly-job", mine)
	fmt.Println(released, err)
	// Output:
	// true <nil>
	// false <nil>
	// true <nil>
}

// DeleteIfVersion deletes the entry only if it still has this version.
func ExampleMap_DeleteIfVersion() {
	cache := newCache()
	defer cache.Close()

	drafts := openMap[string, string](cache, "drafts")
	ctx := context.Background()
	_ = drafts.Set(ctx, "d", "first")
	seen, _ := drafts.GetEntry(ctx, "d")
	_ = drafts.Set(ctx, "d", "second")

	fmt.Println(drafts.DeleteIfVersion(ctx, "d", seen.Version))
	fmt.Println(drafts.Get("d"))
	// Output:
	// false <nil>
	// second true
}

// If several callers on this node ask for a missing entry, the entry is loaded once.
func ExampleMap_GetOrLoad() {
	cache := newCache()
	defer cache.Close()

	prices := openMap[string, int](cache, "prices")
	load := func(ctx context.Context, item string) (int, error) {
		fmt.Println("asking the database for", item)
		return 42, nil
	}
	ctx := context.Background()
	fmt.Println(prices.GetOrLoad(ctx, "tea", load, imdgo.TTL(time.Minute)))
	fmt.Println(prices.GetOrLoad(ctx, "tea", load, imdgo.TTL(time.Minute)))
	// Output:
	// asking the database for tea
	// 42 <nil>
	// 42 <nil>
}

// SetMany writes all entries or none. No reader sees only some of them.
func ExampleMap_SetMany() {
	cache := newCache()
	defer cache.Close()

	accounts := openMap[string, int](cache, "accounts")
	err := accounts.SetMany(context.Background(), map[string]int{"ada": 70, "grace": 30})
	fmt.Println(accounts.Len(), err)
	// Output: 2 <nil>
}

// All ranges over the entries in the memory of this node. The loop may write to the map.
func ExampleMap_All() {
	cache := newCache()
	defer cache.Close()

	ages := openMap[string, int](cache, "ages")
	_ = ages.SetMany(context.Background(), map[string]int{"Ada": 36, "Grace": 85, "Alan": 41})
	var names []string
	for name, age := range ages.All() {
		if age > 40 {
			names = append(names, name)
		}
	}
	slices.Sort(names) // All has no fixed order
	fmt.Println(names)
	// Output: [Alan Grace]
}

func ExampleMap_Delete() {
	cache := newCache()
	defer cache.Close()

	m := openMap[int, string](cache, "m")
	ctx := context.Background()
	_ = m.SetMany(ctx, map[int]string{1: "a", 2: "b", 3: "c"})
	fmt.Println(m.Delete(ctx, 1, 2, 99)) // a missing key is not an error
	fmt.Println(m.Len())
	// Output:
	// <nil>
	// 1
}

// Expire sets a new TTL and keeps the version of the entry. Persist removes the deadline.
func ExampleMap_Expire() {
	cache := newCache()
	defer cache.Close()

	sessions := openMap[string, Session](cache, "sessions")
	ctx := context.Background()
	_ = sessions.Set(ctx, "s-1", Session{User: "Ada"}, imdgo.TTL(time.Minute))

	found, err := sessions.Expire(ctx, "s-1", time.Hour)
	left, _ := sessions.TTL("s-1")
	fmt.Println(found, err, left.Round(time.Minute))

	// Output:
	// true <nil> 1h0m0s
}

func ExampleMap_Persist() {
	cache := newCache()
	defer cache.Close()

	sessions := openMap[string, Session](cache, "sessions")
	ctx := context.Background()
	_ = sessions.Set(ctx, "s-1", Session{User: "Ada"}, imdgo.TTL(time.Minute))

	found, err := sessions.Persist(ctx, "s-1")
	ttl, _ := sessions.TTL("s-1")
	fmt.Println(found, err, ttl) // a TTL of 0 means that the entry has no deadline
	// Output:
	// true <nil> 0s
}

func ExampleMap_GetMany() {
	cache := newCache()
	defer cache.Close()

	prices := openMap[string, int](cache, "prices")
	_ = prices.SetMany(context.Background(), map[string]int{"apple": 3, "pear": 4})

	fmt.Println(prices.GetMany("apple", "pear", "plum"))
	// Output:
	// map[apple:3 pear:4]
}

func ExampleMap_TTL() {
	cache := newCache()
	defer cache.Close()

	m := openMap[string, bool](cache, "m")
	_ = m.Set(context.Background(), "flag", true, imdgo.TTL(time.Hour))
	left, ok := m.TTL("flag")
	fmt.Println(left > 59*time.Minute && left <= time.Hour, ok)
	fmt.Println(m.TTL("nothing"))
	// Output:
	// true true
	// 0s false
}

func ExampleMap_Len() {
	cache := newCache()
	defer cache.Close()

	a, b := openMap[string, int](cache, "a"), openMap[string, int](cache, "b")
	_ = a.Set(context.Background(), "key", 1)
	fmt.Println(a.Len(), b.Len(), cache.Stats().Entries)
	// Output: 1 0 1
}

// Clear takes the same time for a million entries as for one.
func ExampleMap_Clear() {
	cache := newCache()
	defer cache.Close()

	m := openMap[int, int](cache, "squares")
	ctx := context.Background()
	for i := range 10 {
		_ = m.Set(ctx, i, i*i)
	}
	fmt.Println(m.Len(), m.Clear(ctx), m.Len())
	// Output: 10 <nil> 0
}

func ExampleCluster_Drop() {
	cache := newCache()
	defer cache.Close()

	m := openMap[string, int](cache, "prices of last year")
	ctx := context.Background()
	_ = m.Set(ctx, "tea", 3)
	fmt.Println(cache.Cluster().Drop(ctx, "prices of last year"), m.Len())
	// Output: <nil> 0
}

// A node of the cluster "staging" has the member list of the cluster "production" by mistake. The
// two clusters refuse each other, and the error of Ready names both.
func ExampleWithClusterName() {
	network := imdgotest.NewNet()
	defer network.Close()
	production := newCache(imdgo.WithClusterName("production"), imdgo.WithBindAddr("n1"),
		imdgo.WithNetwork(network.Node("n1")))
	defer production.Close()
	staging := newCache(imdgo.WithClusterName("staging"), imdgo.WithMembers("n1"), imdgo.WithBindAddr("n2"),
		imdgo.WithNetwork(network.Node("n2")),
		imdgo.WithLogger(slog.New(slog.DiscardHandler)))
	defer staging.Close()

	ctx, cancel := context.WithTimeout(context.Background(), 100*time.Millisecond)
	defer cancel()
	fmt.Println(errors.Is(staging.WaitReady(ctx), imdgo.ErrNoLeader))
	// Output: true
}

// A container has 1 GiB, and GOMEMLIMIT=900MiB in its environment. The cache may use half of
// GOMEMLIMIT.
func ExampleWithMemoryPercent() {
	cache, err := imdgo.New(
		imdgo.WithMembers("cache-1.internal", "cache-2.internal", "cache-3.internal"),
		imdgo.WithMemoryPercent(50))
	if err != nil {
		log.Fatal(err)
	}
	defer cache.Close()
}

// The example writes more than the cache can hold. The cache evicts entries to stay within its
// limit.
func ExampleWithMemoryBytes() {
	cache := newCache(imdgo.WithMemoryBytes(4 << 20))
	defer cache.Close()

	pages := openMap[int, []byte](cache, "pages")
	for i := range 1000 {
		_ = pages.Set(context.Background(), i, make([]byte, 10_000))
	}
	s := cache.Stats()
	fmt.Println(s.BudgetBytes, s.UsedBytes <= s.BudgetBytes, s.Evictions > 0)
	// Output: 4194304 true true
}

// The map keeps the last 100 searches.
func ExampleMaxEntries() {
	cache := newCache()
	defer cache.Close()

	recent := openMap[int, string](cache, "recent", imdgo.MaxEntries(100), imdgo.LRU)
	for i := range 1000 {
		_ = recent.Set(context.Background(), i, "a search term")
	}
	_, first := recent.Get(0)
	_, last := recent.Get(999)
	fmt.Println(recent.Len(), first, last)
	// Output: 100 false true
}

// The thumbnails take at most 1 MiB of the cache.
func ExampleMaxBytes() {
	cache := newCache()
	defer cache.Close()

	thumbnails := openMap[string, []byte](cache, "thumbnails", imdgo.MaxBytes(1<<20))
	for i := range 100 {
		_ = thumbnails.Set(context.Background(), fmt.Sprint("image-", i), make([]byte, 20_000))
	}
	fmt.Println(thumbnails.Len() > 45 && thumbnails.Len() < 53)
	// Output: true
}

// With NoEviction, the map never evicts its entries, which may be locks. If the map is full, a
// write returns ErrFull.
func ExampleEvictionPolicy() {
	cache := newCache()
	defer cache.Close()

	locks := openMap[int, string](cache, "locks", imdgo.NoEviction, imdgo.MaxEntries(2))
	ctx := context.Background()
	fmt.Println(locks.Set(ctx, 1, "node 1"), locks.Set(ctx, 2, "node 1"))
	fmt.Println(errors.Is(locks.Set(ctx, 3, "node 2"), imdgo.ErrFull))
	_ = locks.Delete(ctx, 1)
	fmt.Println(locks.Set(ctx, 3, "node 2"))
	// Output:
	// <nil> <nil>
	// true
	// <nil>
}

// A test runs a cluster of three nodes, with its own network and clock.
func Example_cluster() {
	fabric, clock := imdgotest.NewNet(), imdgotest.NewClock()
	defer fabric.Close()
	var caches []*imdgo.Cache
	for _, name := range []string{"n1", "n2", "n3"} {
		cache := newCache(
			imdgo.WithMembers("n1", "n2", "n3"),
			imdgo.WithBindAddr(name+":6701"),
			imdgo.WithNetwork(fabric.Node(name)),
			imdgo.WithClock(clock.Node(name)))
		defer cache.Close()
		caches = append(caches, cache)
	}
	if err := caches[0].Set("key", "set on n1"); err != nil {
		log.Fatal(err)
	}
	// then the node has all writes that were acknowledged before
	if err := caches[2].WaitReady(context.Background()); err != nil {
		log.Fatal(err)
	}
	fmt.Println(caches[2].Get("key"))
	// Output: set on n1 true
}

// newCache starts a cache for an example.
func newCache(opts ...imdgo.Option) *imdgo.Cache {
	cache, err := imdgo.New(opts...)
	if err != nil {
		log.Fatal(err)
	}
	return cache
}

func openMap[K imdgo.Key, V any](c *imdgo.Cache, name string, opts ...imdgo.MapOption) *imdgo.Map[K, V] {
	m, err := imdgo.OpenMap[K, V](c, name, opts...)
	if err != nil {
		log.Fatal(err)
	}
	return m
}
