package imdgo_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"maps"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
)

// Every instance of a service runs this code. Without the environment variables, it runs alone.
func Example() {
	cache, err := imdgo.New(
		imdgo.WithMembers(os.Getenv("CACHE_MEMBERS")), // such as "app1,app2,app3"
		imdgo.WithSecret(os.Getenv("CACHE_SECRET")),
		imdgo.WithMemoryPercent(20))
	if err != nil {
		log.Fatal(err)
	}
	defer cache.Close()
	prices, err := imdgo.OpenMap[string, int](cache, "prices", imdgo.TTL(time.Hour))
	if err != nil {
		log.Print(err) // log.Fatal would skip Close
		return
	}

	database := map[string]int{"tea": 3}
	queryPrice := func(_ context.Context, item string) (int, error) {
		price, found := database[item]
		if !found {
			return 0, imdgo.ErrNotFound // any other error would count as an outage
		}
		return price, nil
	}
	updatePrice := func(_ context.Context, item string, price int) error {
		database[item] = price // give a real query a timeout
		return nil
	}
	ctx := context.Background() // in a service, the request's context

	fmt.Println(prices.GetOrLoad(ctx, "tea", queryPrice)) // a miss loads it for all instances

	err = cache.AroundCommit(ctx, func(ctx context.Context) error { // invalidates everywhere, after the commit
		return errors.Join(updatePrice(ctx, "tea", 4), prices.Invalidate(ctx, "tea"))
	})
	if err != nil {
		log.Print(err)
		return
	}
	fmt.Println(prices.GetOrLoad(ctx, "tea", queryPrice))

	fmt.Println(prices.Set(ctx, "offer", 1, imdgo.TTL(time.Minute)))
	// Output:
	// 3 <nil>
	// 4 <nil>
	// <nil>
}

// The original API has one untyped map. Run the same program on three hosts: each finds its own address in the list.
func Example_originalAPI() {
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
	fmt.Println(store.Count(), store.Delete("my-key"), store.Count())
	// Output:
	// 42, as int
	// 1 <nil> 0
}

// This example shows typical options for a production service.
func ExampleNew_options() {
	cache, err := imdgo.New(
		imdgo.WithClusterName("production"),
		imdgo.WithMembers("cache-1.internal", "cache-2.internal", "cache-3.internal:7000"),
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

// The repository invalidates inside a transaction, which an outer layer commits.
func ExampleCache_AroundCommit() {
	cache := newCache()
	defer cache.Close()
	prices, _ := imdgo.OpenMap[string, int](cache, "prices")

	type txKey struct{}
	committed := map[string]int{"tea": 3}
	query := func(ctx context.Context, item string) (int, error) {
		if tx, ok := ctx.Value(txKey{}).(map[string]int); ok {
			return tx[item], nil
		}
		return committed[item], nil
	}
	inTransaction := func(ctx context.Context, f func(context.Context) error) error {
		return cache.AroundCommit(ctx, func(ctx context.Context) error {
			tx := maps.Clone(committed)
			if err := f(context.WithValue(ctx, txKey{}, tx)); err != nil {
				return err
			}
			committed = tx
			return nil
		})
	}
	show := func(ctx context.Context, who string) {
		price, _ := prices.GetOrLoad(ctx, "tea", query)
		fmt.Println(who, price)
	}

	err := inTransaction(context.Background(), func(ctx context.Context) error {
		ctx.Value(txKey{}).(map[string]int)["tea"] = 4
		err := prices.Invalidate(ctx, "tea")
		show(ctx, "the transaction reads")
		show(context.Background(), "another request reads")
		return err
	})
	show(context.Background(), "after the commit, all read")
	fmt.Println(err)
	// Output:
	// the transaction reads 4
	// another request reads 3
	// after the commit, all read 4
	// <nil>
}

func ExampleCache_WaitToServe() {
	cache := newCache()
	defer cache.Close()
	_, _ = imdgo.OpenMap[string, string](cache, "sessions", imdgo.Authoritative()) // first: it makes the wait stricter

	fmt.Println(cache.WaitToServe(context.Background())) // after an error, exit
	// Output: <nil>
}

// A test calls WaitReady with a short timeout.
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

// A server closes its cache on SIGINT and SIGTERM, once the open requests have finished. Its database writes use
// AroundCommit, so Close knows of those that do not finish in time.
func ExampleCache_Close() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	cache, err := imdgo.New(imdgo.WithMembers("app1", "app2", "app3"), imdgo.WithSecret(os.Getenv("CACHE_SECRET")))
	if err != nil {
		log.Fatal(err)
	}
	defer cache.Close()

	if err := cache.WaitToServe(ctx); err != nil {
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
		log.Print("draining requests: ", err)
	}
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

// In a container with 1 GiB of memory, this lets the cache keep up to 307 MiB alive.
func ExampleWithMemoryPercent() {
	cache, err := imdgo.New(
		imdgo.WithMembers("cache-1.internal", "cache-2.internal", "cache-3.internal"),
		imdgo.WithSecret(os.Getenv("CACHE_SECRET")),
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
