package cachestore_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/contrib/cachestore"
)

// openStore returns a store in a new local cache, and a function that closes that cache.
func openStore(opts ...imdgo.MapOption) (*cachestore.Store, func() error) {
	cache, err := imdgo.New()
	if err != nil {
		log.Fatal(err)
	}
	store, err := cachestore.New(cache, "cache", opts...)
	if err != nil {
		log.Fatal(err)
	}
	return store, cache.Close
}

// Data that cannot be reloaded gets a store of its own, which never evicts.
func ExampleNew() {
	cache, err := imdgo.New()
	if err != nil {
		log.Fatal(err)
	}
	defer cache.Close()

	tokens, err := cachestore.New(cache, "tokens", imdgo.Authoritative(), imdgo.MaxEntries(1))
	if err != nil {
		log.Fatal(err)
	}
	for _, token := range []string{"4711", "0815"} {
		err := tokens.Set(context.Background(), token, []byte("Ada"), time.Hour)
		fmt.Println(token, "full:", errors.Is(err, imdgo.ErrFull))
	}
	// Output:
	// 4711 full: false
	// 0815 full: true
}

func ExampleStore_Get() {
	store, closeCache := openStore()
	defer closeCache()

	data, err := store.Get(context.Background(), "user/1")
	switch {
	case errors.Is(err, imdgo.ErrNotFound):
		fmt.Println("a miss")
	case err != nil:
		fmt.Println("the key may exist:", err)
	default:
		fmt.Println(string(data))
	}
	// Output: a miss
}

func ExampleStore_GetEntry() {
	store, closeCache := openStore()
	defer closeCache()
	ctx := context.Background()

	if err := store.Set(ctx, "user/1", []byte("Ada"), time.Hour); err != nil {
		log.Fatal(err)
	}
	entry, err := store.GetEntry(ctx, "user/1")
	fmt.Println(string(entry.Value), time.Until(entry.ExpiresAt).Round(time.Hour), err)
	// Output: Ada 1h0m0s <nil>
}

func ExampleStore_Set() {
	store, closeCache := openStore()
	defer closeCache()
	ctx := context.Background()

	if err := store.Set(ctx, "user/1", []byte(`{"name":"Ada"}`), time.Hour); err != nil {
		log.Fatal(err)
	}
	data, err := store.Get(ctx, "user/1")
	fmt.Println(string(data), err)
	// Output: {"name":"Ada"} <nil>
}

// Only the first request with an idempotency key claims it.
func ExampleStore_SetIfAbsent() {
	claims, closeCache := openStore(imdgo.Authoritative(), imdgo.MaxBytes(16<<20))
	defer closeCache()

	for range 2 {
		fmt.Println(claims.SetIfAbsent(context.Background(), "payment/7", nil, 24*time.Hour))
	}
	// Output:
	// true <nil>
	// false <nil>
}

// The counter expires 15 minutes after the first failed login.
func ExampleStore_Increment() {
	counters, closeCache := openStore(imdgo.Authoritative(), imdgo.MaxBytes(16<<20))
	defer closeCache()
	ctx := context.Background()

	for range 2 {
		fmt.Println(counters.Increment(ctx, "failed-logins/ada", 1, 15*time.Minute))
	}
	data, err := counters.Get(ctx, "failed-logins/ada")
	fmt.Printf("%q %v\n", data, err)
	// Output:
	// 1 <nil>
	// 2 <nil>
	// "2" <nil>
}

// A link to reset a password works only once.
func ExampleStore_GetAndDelete() {
	tokens, closeCache := openStore(imdgo.Authoritative(), imdgo.MaxBytes(16<<20))
	defer closeCache()
	ctx := context.Background()

	if err := tokens.Set(ctx, "reset/4711", []byte("Ada"), time.Hour); err != nil {
		log.Fatal(err)
	}
	user, err := tokens.GetAndDelete(ctx, "reset/4711")
	fmt.Println(string(user), err)
	_, err = tokens.GetAndDelete(ctx, "reset/4711")
	fmt.Println(errors.Is(err, imdgo.ErrNotFound))
	// Output:
	// Ada <nil>
	// true
}

func ExampleStore_Delete() {
	store, closeCache := openStore()
	defer closeCache()
	ctx := context.Background()

	if err := store.Set(ctx, "user/1", []byte("Ada"), time.Hour); err != nil {
		log.Fatal(err)
	}
	if err := store.Delete(ctx, "user/1", "user/2"); err != nil {
		log.Fatal(err)
	}
	_, err := store.Get(ctx, "user/1")
	fmt.Println(errors.Is(err, imdgo.ErrNotFound))
	// Output: true
}

func ExampleStore_Clear() {
	store, closeCache := openStore()
	defer closeCache()
	ctx := context.Background()

	if err := store.Set(ctx, "user/1", []byte("Ada"), time.Hour); err != nil {
		log.Fatal(err)
	}
	if err := store.Clear(ctx); err != nil {
		log.Fatal(err)
	}
	_, err := store.Get(ctx, "user/1")
	fmt.Println(errors.Is(err, imdgo.ErrNotFound))
	// Output: true
}

func ExampleStore_GetOrLoad() {
	store, closeCache := openStore()
	defer closeCache()

	query := func(_ context.Context, key string) ([]byte, error) {
		fmt.Println("querying", key)
		return []byte("Ada"), nil // or for a missing row, imdgo.ErrNotFound
	}
	for range 2 {
		data, err := store.GetOrLoad(context.Background(), "user/1", time.Hour, query)
		fmt.Println(string(data), err)
	}
	// Output:
	// querying user/1
	// Ada <nil>
	// Ada <nil>
}

func ExampleStore_Invalidate() {
	store, closeCache := openStore()
	defer closeCache()
	ctx := context.Background()

	db := map[string]string{"user/1": "Ada"}
	query := func(_ context.Context, key string) ([]byte, error) { return []byte(db[key]), nil }
	data, err := store.GetOrLoad(ctx, "user/1", time.Hour, query)
	fmt.Println(string(data), err)

	db["user/1"] = "Ada Lovelace" // commit first
	if err := store.Invalidate(ctx, "user/1"); err != nil {
		log.Fatal(err)
	}
	data, err = store.GetOrLoad(ctx, "user/1", time.Hour, query)
	fmt.Println(string(data), err)
	// Output:
	// Ada <nil>
	// Ada Lovelace <nil>
}
