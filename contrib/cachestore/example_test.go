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

// Cache is the interface that the service already has.
type Cache interface {
	GetString(ctx context.Context, key string) (value string, found bool, err error)
	SetString(ctx context.Context, key, value string, ttl time.Duration) error
}

// backend implements Cache.
type backend struct{ store *cachestore.Store }

func (b backend) GetString(ctx context.Context, key string) (string, bool, error) {
	data, err := b.store.Get(ctx, key)
	if errors.Is(err, imdgo.ErrNotFound) {
		return "", false, nil
	}
	return string(data), err == nil, err
}

func (b backend) SetString(ctx context.Context, key, value string, ttl time.Duration) error {
	return b.store.Set(ctx, key, []byte(value), ttl)
}

// A service keeps its cache interface, and gets a new backend for it.
func Example() {
	cache, err := imdgo.New() // in production, with WithMembers and WithSecret
	if err != nil {
		log.Fatal(err)
	}
	defer cache.Close()
	store, err := cachestore.New(cache, "cache")
	if err != nil {
		log.Fatal(err)
	}

	var c Cache = backend{store}
	ctx := context.Background()
	if err := c.SetString(ctx, "user/1", "Ada", time.Hour); err != nil {
		log.Fatal(err)
	}
	fmt.Println(c.GetString(ctx, "user/1"))
	_, found, err := c.GetString(ctx, "user/2")
	fmt.Println(found, err)
	// Output:
	// Ada true <nil>
	// false <nil>
}
