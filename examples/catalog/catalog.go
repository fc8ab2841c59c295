package main

import (
	"context"
	"database/sql"
	"errors"
	"log"
	"time"

	"github.com/inelpandzic/imdgo"
)

// Product is a row of the table products. The cache stores only exported fields.
type Product struct {
	Name     string `json:"name"`
	Cents    int64  `json:"cents"`
	Revision int64  `json:"revision"` // the database increments it with each change
}

// catalog reads and changes products. All instances share its cache and its database.
type catalog struct {
	products *imdgo.Map[string, Product]
	db       *sql.DB
}

func newCatalog(cache *imdgo.Cache, db *sql.DB) (*catalog, error) {
	// The TTL covers changes that the cluster never hears of, such as an UPDATE by hand.
	products, err := imdgo.OpenMap[string, Product](cache, "products", imdgo.TTL(time.Hour))
	if err != nil {
		return nil, err
	}
	return &catalog{products, db}, nil
}

// get returns a product from this instance's memory. On a miss, it queries the database, and shares the result.
func (c *catalog) get(ctx context.Context, id string) (Product, error) {
	return c.products.GetOrLoad(ctx, id, c.load)
}

func (c *catalog) load(ctx context.Context, id string) (Product, error) {
	log.Printf("loading %q from the database", id)
	const query = `SELECT name, cents, revision FROM products WHERE id = $1`
	var p Product
	err := c.db.QueryRowContext(ctx, query, id).Scan(&p.Name, &p.Cents, &p.Revision)
	if errors.Is(err, sql.ErrNoRows) {
		return Product{}, imdgo.ErrNotFound
	}
	return p, err
}

// put creates or replaces a product, and removes the old one from all instances. It does not Set the new one, because
// two concurrent changes could reach the database in one order and the cache in the other.
func (c *catalog) put(ctx context.Context, id string, p Product) (Product, error) {
	// A client that disconnects must not cancel the statement, which could still commit after the invalidation.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 10*time.Second)
	defer cancel()
	const upsert = `
		INSERT INTO products (id, name, cents) VALUES ($1, $2, $3)
		ON CONFLICT (id) DO UPDATE SET name = $2, cents = $3, revision = products.revision + 1
		RETURNING revision`
	err := c.db.QueryRowContext(ctx, upsert, id, p.Name, p.Cents).Scan(&p.Revision)

	// Invalidate even after an error: the connection may have failed after the commit.
	return p, errors.Join(err, c.products.Invalidate(ctx, id))
}
