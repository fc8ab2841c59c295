package main

import (
	"context"
	"fmt"
	"strings"
	"time"
)

const (
	// maxBasketSize is the maximum number of products in a basket. Each product adds a tag, and imdgo
	// allows at most 1,024 tags per entry.
	maxBasketSize = 50
	// basketTTL bounds how long a basket stays stale if an invalidation is lost.
	basketTTL = time.Minute
)

// Basket is a list of products and their total price.
type Basket struct {
	Products []string `json:"products"`
	Cents    int      `json:"cents"`
}

func productTag(id string) string { return "product/" + id }

// basketTags tags a basket with its products. When a product changes, one call removes all baskets that
// contain it, although the caller does not know their keys.
func basketTags(_ string, b Basket) (tags []string) {
	for _, id := range b.Products {
		tags = append(tags, productTag(id))
	}
	return tags
}

// basket returns the basket for a comma-separated list of product IDs.
func (c *catalog) basket(ctx context.Context, ids string) (Basket, error) {
	if strings.Count(ids, ",") >= maxBasketSize {
		return Basket{}, fmt.Errorf("%w: a basket holds at most %d products", errBadRequest, maxBasketSize)
	}
	return c.baskets.GetOrLoad(ctx, ids, c.loadBasket)
}

// loadBasket reads the products from the store, not from the cache. A product and its baskets are
// invalidated by separate calls, which may be applied in either order after an outage. If the baskets were
// invalidated first, a new basket could be built from a stale cached product.
func (c *catalog) loadBasket(ctx context.Context, ids string) (Basket, error) {
	b := Basket{Products: strings.Split(ids, ",")}
	products, err := c.store.readMany(ctx, b.Products)
	for _, p := range products {
		b.Cents += p.Cents
	}
	return b, err
}
