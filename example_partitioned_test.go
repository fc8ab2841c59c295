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
