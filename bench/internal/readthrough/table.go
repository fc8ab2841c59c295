package readthrough

import (
	"context"
	"sync"
	"time"

	"github.com/inelpandzic/imdgo/bench/internal/local"
)

type row struct {
	Product local.Product
	Version int // the number of updates
}

// A table holds a row for every ID. The database is one, and so is each instance of the service.
type table interface {
	read(ctx context.Context, id int) (row, error)
	// update increments a row's version, and returns the new row.
	update(ctx context.Context, id int) (row, error)
}

// A database is a table whose reads take a fixed time, however many run at once. Updates take none.
type database struct {
	delay time.Duration

	mu       sync.Mutex // guards the fields below
	versions map[int]int
	queries  []time.Duration // how long each read took
}

func newDatabase(delay time.Duration) *database {
	return &database{delay: delay, versions: make(map[int]int)}
}

// read returns the row as it was at the start, so an update can overtake it.
func (d *database) read(_ context.Context, id int) (row, error) {
	start := time.Now()
	d.mu.Lock()
	version := d.versions[id]
	d.mu.Unlock()

	time.Sleep(d.delay)

	d.mu.Lock()
	defer d.mu.Unlock()
	d.queries = append(d.queries, time.Since(start))
	return row{local.NewProduct(id), version}, nil
}

func (d *database) update(_ context.Context, id int) (row, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.versions[id]++
	return row{local.NewProduct(id), d.versions[id]}, nil
}

// takeQueries returns the duration of each read since the last call.
func (d *database) takeQueries() []time.Duration {
	d.mu.Lock()
	defer d.mu.Unlock()
	queries := d.queries
	d.queries = nil
	return queries
}

// A service is one instance: a cache in front of the database.
type service struct {
	cache    cache
	database table
}

func (s service) read(ctx context.Context, id int) (row, error) {
	return s.cache.getOrLoad(ctx, id, s.database.read)
}

func (s service) update(ctx context.Context, id int) (row, error) {
	updated, err := s.database.update(ctx, id)
	if err != nil {
		return row{}, err
	}
	return updated, s.cache.invalidate(ctx, id)
}
