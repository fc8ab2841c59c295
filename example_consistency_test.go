package imdgo_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"github.com/inelpandzic/imdgo"
)

func ExampleMaxStaleness() {
	cache, err := imdgo.New()
	if err != nil {
		log.Fatal(err)
	}
	defer cache.Close()
	prices, err := imdgo.OpenMap[string, int](cache, "prices", imdgo.MaxStaleness(time.Second))
	if err != nil {
		log.Fatal(err)
	}
	ctx := context.Background()
	if err := prices.Set(ctx, "tea", 350); err != nil {
		log.Fatal(err)
	}
	price, err := prices.GetEntry(ctx, "tea") // at most one second stale, or ErrStale
	fmt.Println(price.Value, err)
	fmt.Println(prices.Get("tea")) // at most one second stale, or a miss
	// Output:
	// 350 <nil>
	// 350 true
}

// Sessions are never evicted, and survive a release that adds a field. A login and a logout count on every connected
// instance as soon as they return, so a load balancer may send the user's next request anywhere.
func ExampleOnlyCopy() {
	cache, err := imdgo.New()
	if err != nil {
		log.Fatal(err)
	}
	defer cache.Close()
	sessions, err := imdgo.OpenMap[string, string](cache, "sessions",
		imdgo.OnlyCopy(), imdgo.MaxBytes(16<<20), imdgo.TTL(24*time.Hour))
	if err != nil {
		log.Fatal(err)
	}
	ctx := context.Background()
	if err := sessions.Set(ctx, "7f3a", "ada"); err != nil {
		log.Fatal(err)
	}
	session, err := sessions.GetEntry(ctx, "7f3a")
	fmt.Println(session.Value, err)
	if err := sessions.Delete(ctx, "7f3a"); err != nil {
		log.Fatal(err)
	}
	_, err = sessions.GetEntry(ctx, "7f3a")
	fmt.Println(errors.Is(err, imdgo.ErrNotFound)) // any other error means that the answer is unknown
	// Output:
	// ada <nil>
	// true
}

// A write counts on every connected instance as soon as it returns, so a load balancer may send the user's next
// request anywhere.
func ExampleWaitForAll() {
	cache, err := imdgo.New()
	if err != nil {
		log.Fatal(err)
	}
	defer cache.Close()
	drafts, err := imdgo.OpenMap[string, string](cache, "drafts", imdgo.WaitForAll())
	if err != nil {
		log.Fatal(err)
	}
	ctx := context.Background()
	if err := drafts.Set(ctx, "ada", "Dear Bob", imdgo.TTL(30*time.Minute)); err != nil {
		log.Fatal(err)
	}
	fmt.Println(drafts.Get("ada")) // the same on every instance
	if err := drafts.Delete(ctx, "ada"); err != nil {
		log.Fatal(err)
	}
	_, found := drafts.Get("ada")
	fmt.Println(found)
	// Output:
	// Dear Bob true
	// false
}

// Snapshot reads all accounts at a single point in time. It sees every transfer that this node had
// applied when the iteration started, and never half of a concurrent SetMany.
func ExampleMap_Snapshot() {
	cache, err := imdgo.New()
	if err != nil {
		log.Fatal(err)
	}
	defer cache.Close()
	accounts, err := imdgo.OpenMap[string, int](cache, "accounts")
	if err != nil {
		log.Fatal(err)
	}
	ctx := context.Background()
	if err := accounts.SetMany(ctx, map[string]int{"ada": 70, "bob": 30}); err != nil {
		log.Fatal(err)
	}

	sum := 0
	for item, err := range accounts.Snapshot(ctx) {
		if err != nil {
			log.Fatal(err)
		}
		sum += item.Value
	}
	fmt.Println(sum)
	// Output: 100
}
