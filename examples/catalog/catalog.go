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
	cache    *imdgo.Cache
	products *imdgo.Map[string, Product]
	db       *sql.DB
}

func newCatalog(cache *imdgo.Cache, db *sql.DB) (*catalog, error) {
	// The TTL covers changes that the cluster never hears of, such as an UPDATE by hand.
	products, err := imdgo.OpenMap[string, Product](cache, "products", imdgo.TTL(time.Hour))
	if err != nil {
		return nil, err
	}
	return &catalog{cache, products, db}, nil
}

// get returns a product from this instance's memory. On a miss, it queries the database, and shares the result.
func (c *catalog) get(ctx context.Context, id string) (Product, error) {
	return c.products.GetOrLoad(ctx, id, c.load)
}

func (c *catalog) load(ctx context.Context, id string) (Product, error) {
	log.Printf("loading %q from the database", id)
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second) // or a dead connection blocks the callers for minutes
	defer cancel()
	const query = `SELECT name, cents, revision FROM products WHERE id = $1`
	var p Product
	err := c.db.QueryRowContext(ctx, query, id).Scan(&p.Name, &p.Cents, &p.Revision)
	if errors.Is(err, sql.ErrNoRows) {
		return Product{}, imdgo.ErrNotFound
	}
	return p, err
}

// put creates or replaces a product.
func (c *catalog) put(ctx context.Context, id string, p Product) (Product, error) {
	const upsert = `
		INSERT INTO products (id, name, cents) VALUES ($1, $2, $3)
		ON CONFLICT (id) DO UPDATE SET name = $2, cents = $3, revision = products.revision + 1
		RETURNING name, cents, revision`
	return c.change(ctx, id, upsert, id, p.Name, p.Cents)
}

// setPrice changes the price of a product, or returns sql.ErrNoRows.
func (c *catalog) setPrice(ctx context.Context, id string, cents int64) (Product, error) {
	const update = `
		UPDATE products SET cents = $2, revision = revision + 1 WHERE id = $1
		RETURNING name, cents, revision`
	return c.change(ctx, id, update, id, cents)
}

// change runs a statement that returns the new product, and removes the old one from all instances. It does not Set the
// new one, because two concurrent changes could reach the database in one order and the cache in the other.
func (c *catalog) change(ctx context.Context, id, statement string, args ...any) (Product, error) {
	var p Product
	err := c.cache.AroundCommit(ctx, func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
		defer cancel()
		err := c.db.QueryRowContext(ctx, statement, args...).Scan(&p.Name, &p.Cents, &p.Revision)
		return errors.Join(err, c.products.Invalidate(ctx, id)) // a statement that fails may still commit
	})
	return p, err
}
