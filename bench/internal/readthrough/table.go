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

func newRow(id, version int) row { return row{local.NewProduct(id), version} }

// A table holds a row for every ID. The database is one, and so is each instance of the service. Its methods return
// one row per ID.
type table interface {
	read(ctx context.Context, ids []int) ([]row, error)
	// update increments the versions of rows, and returns the new rows.
	update(ctx context.Context, ids []int) ([]row, error)
}

// A database is a table whose reads take a fixed time, however many run at once. Updates take none.
type database struct {
	delay time.Duration

	mu       sync.Mutex      // guards the fields below
	versions []int           // by ID
	queries  []time.Duration // how long each read took
}

// newDatabase returns a database with the given number of rows, followed by those of [practiceRows].
func newDatabase(delay time.Duration, rows int) *database {
	return &database{delay: delay, versions: make([]int, rows+instances*practiceLoads)}
}

// read returns the rows as they were at the start, so an update can overtake it.
func (d *database) read(_ context.Context, ids []int) (rows []row, _ error) {
	start := time.Now()
	d.mu.Lock()
	for _, id := range ids {
		rows = append(rows, newRow(id, d.versions[id]))
	}
	d.mu.Unlock()

	time.Sleep(d.delay)

	d.mu.Lock()
	defer d.mu.Unlock()
	d.queries = append(d.queries, time.Since(start))
	return rows, nil
}

func (d *database) update(_ context.Context, ids []int) (rows []row, _ error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, id := range ids {
		d.versions[id]++
		rows = append(rows, newRow(id, d.versions[id]))
	}
	return rows, nil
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

// read reads one row after the other, as a handler does that needs each to find the next.
func (s service) read(ctx context.Context, ids []int) (rows []row, _ error) {
	for _, id := range ids {
		r, err := s.cache.getOrLoad(ctx, id, s.load)
		if err != nil {
			return nil, err
		}
		rows = append(rows, r)
	}
	return rows, nil
}

func (s service) load(ctx context.Context, id int) (row, error) {
	rows, err := s.database.read(ctx, []int{id})
	if err != nil {
		return row{}, err
	}
	return rows[0], nil
}

func (s service) update(ctx context.Context, ids []int) ([]row, error) {
	rows, err := s.database.update(ctx, ids)
	if err != nil {
		return nil, err
	}
	for _, id := range ids {
		if err := s.cache.invalidate(ctx, id); err != nil {
			return nil, err
		}
	}
	return rows, nil
}
