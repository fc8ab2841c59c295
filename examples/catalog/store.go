package main

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"sync/atomic"
	"time"
)

// errNoProduct is returned if the store does not contain the product.
var errNoProduct = errors.New("no such product")

// initialProducts holds a new store's products.
var initialProducts = map[string]Product{
	"tea":    {Name: "Darjeeling, 100 g", Cents: 1290, FreshSeconds: 60, Revision: 1},
	"coffee": {Name: "Sidamo, 250 g", Cents: 1450, FreshSeconds: 60, Revision: 1},
	"cake":   {Name: "Cake of the day", Cents: 420, FreshSeconds: 5, Revision: 1},
}

// store simulates a database with slow reads, in a directory that all instances share. Each
// product has a subdirectory with one numbered file per change. Revision 0 marks a deletion.
type store struct {
	dir   string
	delay time.Duration
	reads atomic.Int64 // of this instance
}

// read returns a product after the store's delay.
func (s *store) read(ctx context.Context, id string) (Product, error) {
	products, err := s.readMany(ctx, []string{id})
	if err != nil {
		return Product{}, err
	}
	return products[0], nil
}

// readMany returns several products with one query.
func (s *store) readMany(ctx context.Context, ids []string) (products []Product, err error) {
	s.reads.Add(1)
	select {
	case <-time.After(s.delay):
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	for _, id := range ids {
		p, _, err := s.latest(id)
		if err != nil {
			return nil, err
		}
		if p.Revision == 0 {
			return nil, errNoProduct
		}
		products = append(products, p)
	}
	return products, nil
}

// put stores a product, and returns it with its new revision.
//
//	INSERT … ON CONFLICT … SET …, revision = revision + 1 RETURNING *
func (s *store) put(ctx context.Context, id string, p Product) (Product, error) {
	return s.transact(ctx, id, func(old Product) (Product, error) {
		p.Revision = old.Revision + 1
		return p, nil
	})
}

// changePrice adds delta cents to the price of a product, and returns the product.
//
//	UPDATE … SET cents = cents + $delta, revision = revision + 1 WHERE cents + $delta >= 0 RETURNING *
func (s *store) changePrice(ctx context.Context, id string, delta int) (Product, error) {
	return s.transact(ctx, id, func(p Product) (Product, error) {
		if p.Revision == 0 {
			return Product{}, errNoProduct
		}
		p.Cents += delta
		if p.Cents < 0 {
			return Product{}, errNegativePrice
		}
		p.Revision++
		return p, nil
	})
}

// delete deletes a product.
func (s *store) delete(ctx context.Context, id string) error {
	_, err := s.transact(ctx, id, func(Product) (Product, error) { return Product{}, nil })
	return err
}

// transact atomically replaces a product with the result of change, which may run several times.
func (s *store) transact(ctx context.Context, id string, change func(Product) (Product, error)) (Product, error) {
	for ctx.Err() == nil {
		p, changes, err := s.latest(id)
		if err != nil {
			return Product{}, err
		}
		p, err = change(p)
		if err != nil {
			return Product{}, err
		}
		if err := s.commit(id, changes+1, p); !errors.Is(err, fs.ErrExist) {
			return p, err
		}
	}
	return Product{}, ctx.Err()
}

// latest returns a product and its change count.
func (s *store) latest(id string) (p Product, changes int, err error) {
	files, err := os.ReadDir(s.dirOf(id))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return Product{}, 0, err
	}
	if len(files) == 0 {
		return initialProducts[id], 0, nil
	}
	data, err := os.ReadFile(filepath.Join(s.dirOf(id), strconv.Itoa(len(files))))
	if err == nil {
		err = json.Unmarshal(data, &p)
	}
	return p, len(files), err
}

// commit records the nth change of a product. It returns fs.ErrExist if a concurrent request has already
// recorded its own nth change.
func (s *store) commit(id string, n int, p Product) error {
	if err := os.MkdirAll(s.dirOf(id), 0o700); err != nil {
		return err
	}
	f, err := os.CreateTemp(s.dir, "uncommitted")
	if err != nil {
		return err
	}
	defer func() { _ = os.Remove(f.Name()) }()
	if err := errors.Join(json.NewEncoder(f).Encode(p), f.Close()); err != nil {
		return err
	}
	return os.Link(f.Name(), filepath.Join(s.dirOf(id), strconv.Itoa(n))) // unlike Rename, it never overwrites
}

func (s *store) dirOf(id string) string {
	return filepath.Join(s.dir, fmt.Sprintf("%x", sha256.Sum256([]byte(id))))
}
