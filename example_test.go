package imdgo_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"net/http"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
)

// Run the same program on three hosts. Each node finds its own address in the list of members.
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
		log.Print(err) // log.Fatal would skip Close
		return
	}
	// On another host, a fraction of a millisecond later:
	if val, ok := store.Get("my-key"); ok {
		fmt.Println(val)
	}
}

// Without members, New returns a single-node cache that opens no port, which suits tests and
// single-instance services.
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

// New still accepts the Config of imdgo's original API.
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
	// Output: 42, as int
}

// This example shows typical options for a production service.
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

// If an option is invalid, the error quotes it.
func ExampleNew_invalid() {
	_, err := imdgo.New(imdgo.WithMembers("10.0.0.2:http"))
	fmt.Println(errors.Is(err, imdgo.ErrInvalid))
	fmt.Println(err)
	// Output:
	// true
	// imdgo: invalid: member 1 of ["10.0.0.2:http"]: address "10.0.0.2:http": "http" is not a port
}

// The default map does not preserve Go types: Get returns an int32 as an int64, slices as []any, and
// structs as map[string]any. To get the original types back, use OpenMap.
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

// A startup probe calls WaitReady with a short timeout.
func ExampleCache_WaitReady() {
	cache := newCache()
	defer cache.Close()

	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	fmt.Println(cache.WaitReady(ctx))
	// Output: <nil>
}

// A readiness probe checks that Readable returns nil, and a liveness probe that it does not return
// ErrClosed. Both probes keep succeeding during a leader election.
func ExampleCache_Readable() {
	cache := newCache()
	ready := func() bool { return cache.Readable() == nil }
	alive := func() bool { return !errors.Is(cache.Readable(), imdgo.ErrClosed) }

	_ = cache.Set("key", "value") // blocks until there is a leader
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

// This example prints each member's role and replication lag.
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

// Transfer the leadership before taking the leader's machine down for maintenance. This cluster has
// a single node, so the target is already the leader.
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

// This example removes all unreachable members. Do that only if their machines are permanently
// gone.
func ExampleCluster_Remove() {
	cache := newCache()
	defer cache.Close()
	if err := cache.WaitReady(context.Background()); err != nil {
		log.Fatal(err)
	}

	for _, m := range cache.Cluster().Members() {
		if m.Error == "" {
			continue // the member is reachable
		}
		if err := cache.Cluster().Remove(context.Background(), m.NodeID); err != nil {
			log.Fatal(err)
		}
	}
	fmt.Println(len(cache.Cluster().Members()))
	// Output: 1
}

// Recover rejects the request unless the cluster has lost its quorum.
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

// Replicas at the same log index have the same hash, so comparing the hashes of two nodes verifies
// that they agree. Here, a write changes both the index and the hash.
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

// Call Leave instead of Close if the node will not return, so that the cluster stops counting it as
// a voter.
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

// A server closes its cache on SIGINT and SIGTERM, once the open requests have finished. If they do not
// finish in time, it exits without Close.
func ExampleCache_Close_server() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	cache, err := imdgo.New(imdgo.WithMembers("app1", "app2", "app3"), imdgo.WithSecret(os.Getenv("CACHE_SECRET")))
	if err != nil {
		log.Fatal(err)
	}
	defer cache.Close()

	wait, cancelWait := context.WithTimeout(ctx, 2*time.Minute)
	defer cancelWait()
	err = cache.WaitReady(wait)
	if errors.Is(err, imdgo.ErrNoLeader) {
		log.Print(err) // serve anyway: without a cluster, GetOrLoad works as a local cache
	} else if err != nil {
		log.Print("not serving: ", err)
		return
	}

	server := &http.Server{Addr: ":8080"}
	go func() {
		log.Print(server.ListenAndServe())
		stop()
	}()
	<-ctx.Done()
	drain, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	if err := server.Shutdown(drain); err != nil {
		log.Fatal("draining requests: ", err) // skips Close, because a request may still commit
	}
}

// Session is a value type for the examples. Its fields are exported so that they can be encoded.
type Session struct {
	User  string
	Roles []string
}

// A typed map returns values with their original type. Writes without a TTL use the map's TTL.
func ExampleOpenMap() {
	cache := newCache()
	defer cache.Close()

	sessions, err := imdgo.OpenMap[string, Session](cache, "sessions",
		imdgo.OnlyCopy(), imdgo.MaxBytes(16<<20), imdgo.TTL(30*time.Minute))
	if err != nil {
		log.Fatal(err)
	}
	ctx := context.Background()
	_ = sessions.Set(ctx, "s-1", Session{User: "Ada", Roles: []string{"admin"}})
	entry, err := sessions.GetEntry(ctx, "s-1")
	fmt.Println(entry.Value.User, entry.Value.Roles, err)

	left, _ := sessions.TTL("s-1")
	fmt.Println(left.Round(time.Minute))
	// Output:
	// Ada [admin] <nil>
	// 30m0s
}

// OpenMap rejects a value type that would not survive encoding and decoding. The error lists the
// offending fields, each with a remedy.
func ExampleOpenMap_invalid() {
	cache := newCache()
	defer cache.Close()

	type account struct {
		Owner   string
		Zone    *time.Location
		balance int
	}
	_ = account{balance: 1}
	_, err := imdgo.OpenMap[int, account](cache, "accounts")
	fmt.Println(errors.Is(err, imdgo.ErrInvalid))
	fmt.Println(strings.ReplaceAll(err.Error(), "imdgo_test.", ""))
	// Output:
	// true
	// opening map "accounts": imdgo: invalid: unsupported value:
	// account.balance: the field is unexported; use a Codec[*account]
	// account.Zone.name: the field is unexported; use a Codec[*time.Location]
	// (to leave out a field of your own, tag it msgpack:"-"; one Codec for the whole value covers all fields)
	// (to cache such values as they are, and share only their invalidation, use OpenInvalidationMap)
}

// A struct of strings, integers and booleans is a key, as in a Go map.
func ExampleKey() {
	cache := newCache()
	defer cache.Close()

	type member struct {
		org  string
		user int64
	}
	roles := openMap[member, string](cache, "roles")
	_ = roles.Set(context.Background(), member{"acme", 42}, "admin")
	fmt.Println(roles.Get(member{"acme", 42}))

	_, err := imdgo.OpenMap[struct{ Lat, Lon float64 }, string](cache, "places")
	fmt.Println(errors.Is(err, imdgo.ErrInvalid))
	// Output:
	// admin true
	// true
}

// All nodes must open a map with the same key type. OpenMap returns ErrMapMismatch if this process
// has opened the map with another one, or its node holds such entries. Otherwise writes return that error.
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

// An entry expires after its TTL. This example advances an imdgotest.Clock instead of sleeping;
// without WithClock, the cache uses the system clock.
func ExampleTTL() {
	clock := imdgotest.NewClock()
	cache := newCache(imdgo.WithClock(clock.Node("n1")))
	defer cache.Close()

	_ = cache.Set("code", "4711", imdgo.TTL(5*time.Minute))
	_ = cache.Set("motto", "forever")

	clock.Advance(4 * time.Minute)
	fmt.Println(cache.Get("code"))
	clock.Advance(2 * time.Minute)
	fmt.Println(cache.Get("code"))
	fmt.Println(cache.Get("motto"))
	// Output:
	// 4711 true
	// <nil> false
	// forever true
}

// TTL(0) overrides the default TTL, so the entry does not expire.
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

// A key can be of any type that satisfies Key, including named string and integer types.
func ExampleMap_Set() {
	cache := newCache()
	defer cache.Close()

	type UserID uint64
	names := openMap[UserID, string](cache, "names")
	ctx := context.Background()
	fmt.Println(names.Set(ctx, 7, "Grace"))
	fmt.Println(names.Set(ctx, 7, "Grace Hopper", imdgo.TTL(time.Hour))) // replaces the value and the TTL
	fmt.Println(names.Get(7))
	// Output:
	// <nil>
	// <nil>
	// Grace Hopper true
}

// A linearizable read sees every write that was acknowledged, on any node, before the read started.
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

// This example uses optimistic locking: an editor saves a page only if it has not changed since the
// editor opened it. For a read-modify-write in a single call, use Update.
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

// This example uses SetIfAbsent as a lock, held by the first node to store the entry. If that node
// dies, the lock expires after its TTL. A node that pauses for longer than the TTL loses the lock
// without noticing, so the protected resource should check the version as a fencing token.
func ExampleMap_SetIfAbsent() {
	cache := newCache()
	defer cache.Close()

	locks := openMap[string, string](cache, "locks", imdgo.TTL(30*time.Second), imdgo.OnlyCopy())
	ctx := context.Background()
	mine, locked, err := locks.SetIfAbsent(ctx, "nightly-job", "node 1")
	fmt.Println(locked, err)

	_, locked, err = locks.SetIfAbsent(ctx, "nightly-job", "node 2")
	fmt.Println(locked, err)

	ctx = context.WithoutCancel(ctx) // release the lock even if the job was canceled
	released, err := locks.DeleteIfVersion(ctx, "nightly-job", mine)
	fmt.Println(released, err)
	// Output:
	// true <nil>
	// false <nil>
	// true <nil>
}

// The first call loads and stores the value, and the second finds it in the cache. Concurrent
// misses of a key also share a single load.
func ExampleMap_GetOrLoad() {
	cache := newCache()
	defer cache.Close()

	prices := openMap[string, int](cache, "prices")
	load := func(ctx context.Context, item string) (int, error) {
		fmt.Println("querying the database for", item)
		return 42, nil
	}
	ctx := context.Background()
	fmt.Println(prices.GetOrLoad(ctx, "tea", load, imdgo.TTL(time.Minute)))
	fmt.Println(prices.GetOrLoad(ctx, "tea", load, imdgo.TTL(time.Minute)))
	// Output:
	// querying the database for tea
	// 42 <nil>
	// 42 <nil>
}

// This is the pattern for caching a database: read with GetOrLoad, and call Invalidate after each
// commit.
func ExampleMap_Invalidate() {
	cache := newCache()
	defer cache.Close()

	// The TTL bounds the staleness if the process dies before its invalidation is applied.
	prices := openMap[string, int](cache, "prices", imdgo.TTL(time.Hour))
	database := map[string]int{"tea": 350}
	load := func(_ context.Context, item string) (int, error) { return database[item], nil }

	ctx := context.Background()
	fmt.Println(prices.GetOrLoad(ctx, "tea", load))

	database["tea"] = 390 // commit first
	if err := prices.Invalidate(ctx, "tea"); err != nil {
		log.Fatal(err) // an unavailable cluster is not an error
	}
	fmt.Println(prices.GetOrLoad(ctx, "tea", load))
	// Output:
	// 350 <nil>
	// 390 <nil>
}

// InvalidateAll flushes a map, even if the request that changed its source has been canceled.
func ExampleMap_InvalidateAll() {
	cache := newCache()
	defer cache.Close()

	prices := openMap[string, int](cache, "prices", imdgo.TTL(time.Hour))
	database := map[string]int{"tea": 350}
	load := func(_ context.Context, item string) (int, error) { return database[item], nil }
	fmt.Println(prices.GetOrLoad(context.Background(), "tea", load))

	request, cancel := context.WithCancel(context.Background())
	database = map[string]int{"tea": 390} // import a new price list
	cancel()                              // the client disconnects
	if err := prices.InvalidateAll(request); err != nil {
		log.Fatal(err)
	}
	fmt.Println(prices.GetOrLoad(context.Background(), "tea", load))
	// Output:
	// 350 <nil>
	// 390 <nil>
}

// All iterates over the entries in local memory. The loop body may write to the map.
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
	slices.Sort(names) // the iteration order is unspecified
	fmt.Println(names)
	// Output: [Alan Grace]
}

// Expire sets a new TTL without changing the entry's version. To remove the TTL, use Persist.
func ExampleMap_Expire() {
	cache := newCache()
	defer cache.Close()

	sessions := openMap[string, Session](cache, "sessions", imdgo.OnlyCopy())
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

	sessions := openMap[string, Session](cache, "sessions", imdgo.OnlyCopy())
	ctx := context.Background()
	_ = sessions.Set(ctx, "s-1", Session{User: "Ada"}, imdgo.TTL(time.Minute))

	found, err := sessions.Persist(ctx, "s-1")
	ttl, _ := sessions.TTL("s-1")
	fmt.Println(found, err, ttl) // 0 means that the entry does not expire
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

// Clear takes constant time, however many entries the map holds.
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

// A node of the cluster "staging" is misconfigured with the members of "production". The nodes
// reject each other, and the error of WaitReady names both clusters.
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
	fmt.Println(errors.Is(staging.WaitReady(ctx), imdgo.ErrTimeout))
	// Output: true
}

// In a container with 1 GiB of memory, this lets the cache keep up to 307 MiB alive.
func ExampleWithMemoryPercent() {
	cache, err := imdgo.New(
		imdgo.WithMembers("cache-1.internal", "cache-2.internal", "cache-3.internal"),
		imdgo.WithMemoryPercent(30))
	if err != nil {
		log.Fatal(err)
	}
	defer cache.Close()
}

// This example writes more than the cache can hold, so the cache evicts entries to stay within its
// memory budget.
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

// This map keeps the 100 most recent searches.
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

// This map limits the thumbnails to 1 MiB in total.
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

// NoEviction suits entries that must not be evicted, such as locks. A write that does not fit
// returns ErrFull instead.
func ExampleEvictionPolicy() {
	cache := newCache()
	defer cache.Close()

	locks := openMap[int, string](cache, "locks", imdgo.NoEviction, imdgo.MaxEntries(2), imdgo.SchemaVersion(1))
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

// This example runs a three-node cluster in one process, as a test would, with a simulated network
// and clock.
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
		log.Print(err)
		return
	}
	// Wait until n3 has applied every write that was acknowledged so far.
	if err := caches[2].WaitReady(context.Background()); err != nil {
		log.Print(err)
		return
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
