package imdgo_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"github.com/inelpandzic/imdgo"
)

// newStock returns a partitioned map and a function that closes its cache.
func newStock() (stock *imdgo.PartitionedMap[string, int], done func()) {
	cache := newCache()
	stock, err := imdgo.OpenPartitionedMap[string, int](cache, "stock")
	if err != nil {
		log.Fatal(err)
	}
	return stock, func() { _ = cache.Close() }
}

// Each node holds only a part of the entries, so five nodes can hold more sessions than one.
func ExampleOpenPartitionedMap() {
	cache := newCache()
	defer cache.Close()

	type session struct{ User string }
	sessions, err := imdgo.OpenPartitionedMap[string, session](cache, "sessions",
		imdgo.OnlyCopy(), imdgo.MaxBytes(16<<20), imdgo.TTL(30*time.Minute))
	if err != nil {
		log.Fatal(err)
	}
	ctx := context.Background()
	fmt.Println(sessions.Set(ctx, "s-1", session{User: "Ada"}))
	fmt.Println(sessions.Get(ctx, "s-1"))
	// Output:
	// <nil>
	// {Ada} <nil>
}

func ExamplePartitionedMap_Get() {
	stock, done := newStock()
	defer done()

	_, err := stock.Get(context.Background(), "tea")
	fmt.Println(errors.Is(err, imdgo.ErrNotFound))
	// Output: true
}

func ExamplePartitionedMap_GetMany() {
	stock, done := newStock()
	defer done()

	ctx := context.Background()
	_ = stock.SetMany(ctx, map[string]int{"tea": 3, "milk": 5})
	fmt.Println(stock.GetMany(ctx, "tea", "milk", "sugar"))
	// Output: map[milk:5 tea:3] <nil>
}

func ExamplePartitionedMap_GetEntry() {
	stock, done := newStock()
	defer done()

	ctx := context.Background()
	_ = stock.Set(ctx, "tea", 3)
	e, err := stock.GetEntry(ctx, "tea", imdgo.Linearizable) // sees every acknowledged write
	fmt.Println(e.Value, e.Version > 0, err)
	// Output: 3 true <nil>
}

func ExamplePartitionedMap_TTL() {
	stock, done := newStock()
	defer done()

	ctx := context.Background()
	_ = stock.Set(ctx, "tea", 3, imdgo.TTL(time.Hour))
	left, err := stock.TTL(ctx, "tea")
	fmt.Println(left > 59*time.Minute, err)
	// Output: true <nil>
}

// If several instances miss the same key concurrently, normally only one of them loads the value.
func ExamplePartitionedMap_GetOrLoad() {
	stock, done := newStock()
	defer done()

	n, err := stock.GetOrLoad(context.Background(), "tea", func(ctx context.Context, item string) (int, error) {
		return len(item), nil // a slow query
	}, imdgo.TTL(time.Minute))
	fmt.Println(n, err)
	// Output: 3 <nil>
}

func ExamplePartitionedMap_Set() {
	stock, done := newStock()
	defer done()

	fmt.Println(stock.Set(context.Background(), "tea", 3, imdgo.TTL(time.Hour)))
	// Output: <nil>
}

func ExamplePartitionedMap_SetIfAbsent() {
	stock, done := newStock()
	defer done()

	ctx := context.Background()
	_, first, _ := stock.SetIfAbsent(ctx, "tea", 3)
	_, second, _ := stock.SetIfAbsent(ctx, "tea", 4)
	fmt.Println(first, second)
	// Output: true false
}

// This example decrements the stock in a compare-and-swap loop, so that no concurrent update is
// lost.
func ExamplePartitionedMap_SetIfVersion() {
	stock, done := newStock()
	defer done()

	ctx := context.Background()
	_ = stock.Set(ctx, "tea", 3)
	var err error
	for stored := false; !stored && err == nil; {
		e, _ := stock.GetEntry(ctx, "tea")
		_, stored, err = stock.SetIfVersion(ctx, "tea", e.Version, e.Value-1)
	}
	fmt.Println(stock.Get(ctx, "tea"))
	// Output: 2 <nil>
}

// If only some partitions fail, the error is a *PartialError that lists the keys in those
// partitions.
func ExamplePartitionedMap_SetMany() {
	stock, done := newStock()
	defer done()

	err := stock.SetMany(context.Background(), map[string]int{"tea": 3, "milk": 5})
	var partial *imdgo.PartialError[string]
	if errors.As(err, &partial) {
		for key, reason := range partial.Failed {
			fmt.Println(key, reason)
		}
	}
	fmt.Println(err)
	// Output: <nil>
}

func ExamplePartitionedMap_Delete() {
	stock, done := newStock()
	defer done()

	ctx := context.Background()
	_ = stock.SetMany(ctx, map[string]int{"tea": 3, "milk": 5})
	fmt.Println(stock.Delete(ctx, "tea", "milk"))
	fmt.Println(stock.Len(ctx))
	// Output:
	// <nil>
	// 0 <nil>
}

func ExamplePartitionedMap_Invalidate() {
	stock, done := newStock()
	defer done()

	database := map[string]int{"tea": 3}
	load := func(_ context.Context, item string) (int, error) { return database[item], nil }

	ctx := context.Background()
	fmt.Println(stock.GetOrLoad(ctx, "tea", load, imdgo.TTL(time.Hour)))

	database["tea"]-- // commit first
	if err := stock.Invalidate(ctx, "tea"); err != nil {
		log.Fatal(err)
	}
	fmt.Println(stock.GetOrLoad(ctx, "tea", load, imdgo.TTL(time.Hour)))
	// Output:
	// 3 <nil>
	// 2 <nil>
}

func ExamplePartitionedMap_InvalidateAll() {
	stock, done := newStock()
	defer done()

	ctx := context.Background()
	_ = stock.SetMany(ctx, map[string]int{"tea": 3, "milk": 5})
	if err := stock.InvalidateAll(ctx); err != nil { // after an import has replaced the source
		log.Fatal(err)
	}
	fmt.Println(stock.GetMany(ctx, "tea", "milk"))
	// Output: map[] <nil>
}

func ExamplePartitionedMap_DeleteIfVersion() {
	stock, done := newStock()
	defer done()

	ctx := context.Background()
	old, _, _ := stock.SetIfAbsent(ctx, "tea", 3)
	_ = stock.Set(ctx, "tea", 4)
	fmt.Println(stock.DeleteIfVersion(ctx, "tea", old))
	// Output: false <nil>
}

func ExamplePartitionedMap_GetAndDelete() {
	stock, done := newStock()
	defer done()

	ctx := context.Background()
	_ = stock.Set(ctx, "tea", 3)
	fmt.Println(stock.GetAndDelete(ctx, "tea"))
	fmt.Println(stock.GetAndDelete(ctx, "tea"))
	// Output:
	// 3 true <nil>
	// 0 false <nil>
}

func ExamplePartitionedMap_Expire() {
	stock, done := newStock()
	defer done()

	ctx := context.Background()
	_ = stock.Set(ctx, "tea", 3)
	fmt.Println(stock.Expire(ctx, "tea", time.Hour))
	// Output: true <nil>
}

func ExamplePartitionedMap_Persist() {
	stock, done := newStock()
	defer done()

	ctx := context.Background()
	_ = stock.Set(ctx, "tea", 3, imdgo.TTL(time.Hour))
	fmt.Println(stock.Persist(ctx, "tea"))
	fmt.Println(stock.TTL(ctx, "tea"))
	// Output:
	// true <nil>
	// 0s <nil>
}

func ExamplePartitionedMap_Len() {
	stock, done := newStock()
	defer done()

	ctx := context.Background()
	_ = stock.SetMany(ctx, map[string]int{"tea": 3, "milk": 5})
	fmt.Println(stock.Len(ctx))
	// Output: 2 <nil>
}

func ExamplePartitionedMap_All() {
	stock, done := newStock()
	defer done()

	ctx := context.Background()
	_ = stock.SetMany(ctx, map[string]int{"tea": 3, "milk": 5})
	total := 0
	for item, err := range stock.All(ctx) {
		if err != nil {
			log.Fatal(err)
		}
		total += item.Value
	}
	fmt.Println(total)
	// Output: 8
}

func ExamplePartitionedMap_Clear() {
	stock, done := newStock()
	defer done()

	ctx := context.Background()
	_ = stock.Set(ctx, "tea", 3)
	fmt.Println(stock.Clear(ctx))
	// Output: <nil>
}

// A cartKey identifies one item in a user's cart. All of a user's items share a partition.
type cartKey string

func (k cartKey) PartitionKey() string { return string(k[:3]) }

// These keys share a partition, so SetMany stores them atomically.
func ExamplePartitionKeyer() {
	cache := newCache()
	defer cache.Close()

	carts, err := imdgo.OpenPartitionedMap[cartKey, int](cache, "carts", imdgo.OnlyCopy())
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(carts.SetMany(context.Background(), map[cartKey]int{"ada/tea": 1, "ada/milk": 2}))
	// Output: <nil>
}

func ExampleCluster_Partitions() {
	cache := newCache()
	defer cache.Close()

	stock, err := imdgo.OpenPartitionedMap[string, int](cache, "stock")
	if err != nil {
		log.Fatal(err)
	}
	_ = stock.Set(context.Background(), "tea", 3)
	_ = cache.WaitReady(context.Background())
	for _, p := range cache.Cluster().Partitions() {
		if len(p.Replicas) < p.DesiredReplicas {
			fmt.Println("partition", p.ID, "lacks a copy")
		}
	}
	fmt.Println(len(cache.Cluster().Partitions()), "partitions")
	// Output: 8 partitions
}

// This configuration spreads each partition's replicas over availability zones, and reserves most
// of the memory budget for partitioned maps.
func ExampleWithZone() {
	cache, err := imdgo.New(
		imdgo.WithMembers("10.0.1.1", "10.0.2.1", "10.0.3.1"),
		imdgo.WithZone("eu-central-1a"),
		imdgo.WithReplicationFactor(3),
		imdgo.WithPartitionCount(32), // the service may grow to many instances
		imdgo.WithPartitionedMemoryPercent(80),
	)
	if err != nil {
		log.Fatal(err)
	}
	defer cache.Close()
}
