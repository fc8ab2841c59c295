package imdgo_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"github.com/inelpandzic/imdgo"
)

// An operator's tool prints the cluster's problems, if any, and the number of members.
func ExampleCache_Cluster() {
	cache := newCache()
	defer cache.Close()
	if err := cache.WaitReady(context.Background()); err != nil {
		log.Fatal(err)
	}
	cluster := cache.Cluster()
	for _, p := range cluster.Problems() {
		fmt.Println(p.NodeID, p.Text)
	}
	fmt.Println(len(cluster.Members()), "member")
	// Output: 1 member
}

func ExampleCluster_Maps() {
	cache := newCache()
	defer cache.Close()
	pages := openMap[string, string](cache, "pages", imdgo.TTL(time.Hour), imdgo.MaxEntries(1000), imdgo.LRU)
	_ = pages.Set(context.Background(), "/", "<html>")
	pages.Get("/")
	pages.Get("/none")
	for _, m := range cache.Cluster().Maps() {
		fmt.Println(m.Name, m.Keys, m.Entries, m.TTL, m.MaxEntries, m.Policy, m.Hits, m.Misses)
	}
	// Output: pages string 1 1h0m0s 1000 LRU 1 1
}

// This example waits for an event. If the context were already done, Events would yield only the
// stored events.
func ExampleCluster_Events() {
	cache := newCache()
	defer cache.Close()
	for e := range cache.Cluster().Events(context.Background(), 0) {
		if e.Name == "leader_elected" {
			fmt.Println(e.Level, e.Name)
			break
		}
	}
	// Output: INFO leader_elected
}

func ExampleCluster_Metrics() {
	cache := newCache()
	defer cache.Close()
	if err := cache.WaitReady(context.Background()); err != nil {
		log.Fatal(err)
	}
	for _, m := range cache.Cluster().Metrics() {
		if m.Name == "imdgo_members" {
			fmt.Println(m.Type, m.Samples[0].Labels, m.Samples[0].Value)
		}
	}
	// Output: gauge [{kind voter}] 1
}

func ExampleCluster_Verify() {
	cache := newCache()
	defer cache.Close()
	_ = cache.Set("key", "value")
	replicas, err := cache.Cluster().Verify(context.Background())
	fmt.Println(len(replicas), err, errors.Is(err, imdgo.ErrDiverged))
	// Output: 1 <nil> false
}
