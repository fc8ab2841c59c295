package imdgo_test

import (
	"context"
	"fmt"
	"log"

	"github.com/inelpandzic/imdgo"
)

// A command changes a row, and removes the old value from the cache of the running service.
func ExampleWithClientMode() {
	ctx := context.Background()
	db := map[string]int{"tea": 3}
	query := func(_ context.Context, item string) (int, error) { return db[item], nil }

	// The service and the command share their startup code.
	open := func(opts ...imdgo.Option) (*imdgo.Cache, *imdgo.Map[string, int]) {
		cache, err := imdgo.New(opts...)
		if err != nil {
			log.Fatal(err)
		}
		if err := cache.WaitReady(ctx); err != nil {
			log.Fatal(err)
		}
		prices, err := imdgo.OpenMap[string, int](cache, "prices")
		if err != nil {
			log.Fatal(err)
		}
		return cache, prices
	}

	service, served := open(imdgo.WithBindAddr("127.0.0.1:0")) // in production, use WithMembers and WithSecret
	defer service.Close()
	fmt.Println(served.GetOrLoad(ctx, "tea", query))

	_, prices := open(imdgo.WithMembers(service.Cluster().Members()[0].Address), imdgo.WithClientMode())
	db["tea"] = 4
	if err := prices.Invalidate(ctx, "tea"); err != nil {
		log.Fatal(err) // nothing will retry it
	}

	fmt.Println(served.GetOrLoad(ctx, "tea", query))
	// Output:
	// 3 <nil>
	// 4 <nil>
}
