package main

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/inelpandzic/imdgo"
)

// Product is a product in the catalog. The cache encodes only exported fields.
type Product struct {
	Name  string `json:"name"`
	Cents int    `json:"cents"`
	// FreshSeconds is the TTL of the product in the cache. After this time, the
	// service reads the product from the store again.
	FreshSeconds int `json:"fresh_seconds"`
	// Revision counts the changes of the product and starts at 1.
	Revision int `json:"revision"`
}

func (p Product) ttl() imdgo.TTL {
	return imdgo.TTL(time.Duration(p.FreshSeconds) * time.Second)
}

// cachingTimeout is how long a request waits until a loaded product is cached. While
// there is no leader, requests must not wait long.
const cachingTimeout = 100 * time.Millisecond

// errPrice is returned when a change would make a price negative.
var errPrice = errors.New("a price cannot be negative")

// catalog reads and writes products through the cache. All instances share the
// cached products. If a write reaches the store but not the cache, the instances
// return the old product until its TTL ends, and never longer.
type catalog struct {
	products *imdgo.Map[string, Product]
	store    *store
}

func newCatalog(cache *imdgo.Cache, s *store) (*catalog, error) {
	products, err := imdgo.OpenMap[string, Product](cache, "products")
	if err != nil {
		return nil, err
	}
	return &catalog{products, s}, nil
}

// get returns a product from this instance's memory. If the product is not
// cached, get reads the store once for all waiting requests.
func (c *catalog) get(ctx context.Context, id string) (Product, error) {
	p, err := c.products.GetOrLoad(ctx, id, c.load)
	if err != nil && p.Revision > 0 {
		// The product was loaded but not cached, for example because there is no
		// leader. The request still succeeds.
		slog.Warn("could not cache a product", "id", id, "error", err)
		return p, nil
	}
	return p, err
}

// load reads a product from the store and caches it with the product's own TTL.
// A TTL option of GetOrLoad would apply to all products. GetOrLoad does not
// overwrite the entry that load has stored.
func (c *catalog) load(ctx context.Context, id string) (Product, error) {
	p, err := c.store.read(ctx, id)
	if err != nil {
		return Product{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, cachingTimeout)
	defer cancel()
	_, _, err = c.products.SetIfAbsent(ctx, id, p, p.ttl())
	return p, err
}

// put writes a product to the store and then to the cache of all instances.
func (c *catalog) put(ctx context.Context, id string, p Product) (Product, error) {
	if cached, ok := c.products.Get(id); ok {
		p.Revision = cached.Revision // the cache can be ahead of the store during a price change
	}
	p, err := c.store.put(ctx, id, p)
	if err != nil {
		return Product{}, err
	}
	return p, c.products.Set(ctx, id, p, p.ttl())
}

// changePrice adds by to the price of a product. Several instances can change the
// same price at once without losing a change: SetIfVersion stores the new price
// only if the entry still has the version that changePrice read. Otherwise
// changePrice tries again. After an imdgo.ErrUnknownOutcome, the cache can have a
// price that is not in the store, until the TTL of the product ends.
func (c *catalog) changePrice(ctx context.Context, id string, by int) (Product, error) {
	for {
		e, err := c.products.GetEntry(ctx, id) // if the entry is absent, e.Version is 0
		if errors.Is(err, imdgo.ErrNotFound) {
			e.Value, err = c.store.read(ctx, id)
		}
		if err != nil {
			return Product{}, err
		}
		next := e.Value
		next.Cents += by
		next.Revision++
		if next.Cents < 0 {
			return Product{}, errPrice
		}
		now, stored, err := c.products.SetIfVersion(ctx, id, e.Version, next, next.ttl())
		if err != nil {
			return Product{}, err
		}
		if !stored {
			continue
		}
		err = c.store.update(ctx, id, next)
		if err == nil {
			return next, nil
		}
		// The store has not saved the new price, so delete it from the cache, unless
		// another request has already replaced it. After errOutdated, try again: the
		// store had a later revision than the cache.
		_, undoErr := c.products.DeleteIfVersion(context.WithoutCancel(ctx), id, now)
		if undoErr != nil || !errors.Is(err, errOutdated) {
			return Product{}, errors.Join(err, undoErr)
		}
	}
}

// delete deletes a product from the store and then from the cache of all instances.
func (c *catalog) delete(ctx context.Context, id string) error {
	if err := c.store.delete(ctx, id); err != nil {
		return err
	}
	return c.products.Delete(ctx, id)
}
