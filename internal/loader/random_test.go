package loader

import (
	"context"
	"errors"
	"math/rand/v2"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/kv"
	"github.com/inelpandzic/imdgo/internal/wait"
)

// A flakyDatabase holds a counter per key. Its queries take up to a second, and may then fail, or they hang.
type flakyDatabase struct {
	mu            sync.Mutex
	random        *rand.Rand
	rows, running map[string]int
	peak          int // of running
}

// start returns the rows of keys, and how long the query takes.
func (d *flakyDatabase) start(keys []string) (rows []result, latency time.Duration, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, key := range keys {
		rows = append(rows, found(strconv.Itoa(d.rows[key])))
		d.running[key]++
		d.peak = max(d.peak, d.running[key])
	}
	latency = time.Duration(d.random.Int64N(int64(time.Second)))
	switch d.random.IntN(4) {
	case 0:
		return rows, latency, nil
	case 1:
		return nil, latency, errSource
	}
	return nil, time.Hour, errSource
}

func (d *flakyDatabase) finish(keys []string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, key := range keys {
		d.running[key]--
	}
}

// add adds n to a row, and returns the sum.
func (d *flakyDatabase) add(key string, n int) int {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.rows[key] += n
	return d.rows[key]
}

// flakySource is a load function that queries a flakyDatabase.
type flakySource struct {
	db   *flakyDatabase
	many bool
}

func (s flakySource) isMany() bool { return s.many }
func (s flakySource) isNil() bool  { return false }

func (s flakySource) load(ctx context.Context, keys []string, _ table, _ kv.WriteOptions) ([]result, error) {
	rows, latency, err := s.db.start(keys)
	defer s.db.finish(keys)
	wait.Sleep(ctx, latency)
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	return rows, err
}

// playRandomCallers makes calls with random keys and deadlines, and checks that none gets a value from before its
// arrival, or an error other than its source's or a timeout. Before each call, it calls step with one of the keys.
func (f *fixture) playRandomCallers(maxKeys int, step func(db *flakyDatabase, key string)) *flakyDatabase {
	random := rand.New(rand.NewPCG(1, 1))
	db := &flakyDatabase{random: rand.New(rand.NewPCG(2, 2)), rows: map[string]int{}, running: map[string]int{}}
	all := []string{"a", "b", "2/c"}
	var callers sync.WaitGroup
	for range 300 {
		step(db, all[random.IntN(len(all))])
		var keys []string
		oldest := make(map[string]int)
		for _, i := range random.Perm(len(all))[:1+random.IntN(maxKeys)] {
			keys = append(keys, all[i])
			oldest[all[i]] = db.add(all[i], 0)
		}
		source := flakySource{db, len(keys) > 1 || random.IntN(2) == 0}
		timeout := time.Duration(random.Int64N(int64(2 * time.Second)))
		callers.Go(func() {
			ctx, cancel := context.WithTimeout(context.Background(), timeout)
			defer cancel()
			results := make(map[string]result)
			err := f.getOrLoadInto(ctx, results, keys, source)
			if errors.Is(err, errSource) || errors.Is(err, errs.ErrTimeout) {
				return
			}
			for _, key := range keys {
				got, parseErr := strconv.Atoi(string(results[key].Bytes))
				if err != nil || parseErr != nil || got < oldest[key] {
					f.t.Errorf("%s: got %q, %v; want at least %d", key, results[key].Bytes, err, oldest[key])
				}
			}
		})
		sleep(time.Duration(random.Int64N(int64(100 * time.Millisecond))))
	}
	callers.Wait()
	return db
}

func TestRandomCallersRunAtMostTwoLoadsPerKey(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		for _, s := range f.m.shards {
			s.inject(faults{storeErr: errs.ErrTooLarge}) // so that the keys keep missing
		}
		db := f.playRandomCallers(1, func(*flakyDatabase, string) {})
		db.mu.Lock()
		defer db.mu.Unlock()
		if db.peak != maxLoads {
			f.t.Errorf("up to %d queries of a key ran at a time, want %d", db.peak, maxLoads)
		}
	})
}

func TestRandomCallersGetNoValueFromBeforeInvalidation(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		n := 0
		f.playRandomCallers(3, func(db *flakyDatabase, key string) {
			n++
			s := f.m.shardOf(key)
			s.setLease(key, leaseState{heldElsewhere: n%7 < 2, hedgeTaken: n%7 == 0})
			if n%5 == 0 {
				db.add(key, 1)
				s.remove(key)
			}
		})
	})
}
