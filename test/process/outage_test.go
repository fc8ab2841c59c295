package process

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

const (
	rows = 100
	// maxCacheWait is how long a request may wait for the cache during an outage.
	maxCacheWait = 100 * time.Millisecond
)

// shop is a service in a child process that caches a database. The database is a directory with a
// file per row, which holds the row's version. Even rows use a replicated map, odd ones a partitioned map.
type shop struct {
	database string
	maps     [2]rowMap[int]
	stop     context.CancelFunc
	clients  sync.WaitGroup

	mu      sync.Mutex // guards traffic
	traffic Traffic
}

// rowMap is a map of either kind.
type rowMap[V any] interface {
	GetOrLoad(context.Context, int, func(context.Context, int) (V, error), ...imdgo.WriteOption) (V, error)
	Invalidate(context.Context, ...int) error
}

func openRowMaps[V any](cache *imdgo.Cache) ([2]rowMap[V], error) {
	replicated, err := imdgo.OpenMap[int, V](cache, "even", imdgo.TTL(time.Hour))
	partitioned, partitionedErr := imdgo.OpenPartitionedMap[int, V](cache, "odd", imdgo.TTL(time.Hour))
	return [2]rowMap[V]{replicated, partitioned}, errors.Join(err, partitionedErr)
}

// Traffic is what a shop has seen since its last report.
type Traffic struct {
	Requests, Slow         int
	Longest                time.Duration
	Queries, Invalidations [rows]int
	Failure                string
}

// OpenShop starts a steady load of GetOrLoad and Invalidate. Only the shop that owns the database
// changes it, because a killed process may lose the invalidation of its last commit.
func (n *Node) OpenShop(s ShopSettings, _ *int) error {
	maps, err := openRelease(n.cache, s.Release)
	if err != nil {
		return err
	}
	ctx, stop := context.WithCancel(context.Background())
	n.shop = &shop{database: s.Database, maps: maps, stop: stop}
	every := func(interval time.Duration, request func(row int) error) {
		n.shop.clients.Go(func() {
			for ; ctx.Err() == nil; time.Sleep(interval) {
				n.shop.serve(request)
			}
		})
	}
	for range callers {
		every(10*time.Millisecond, func(row int) error { _, err := n.shop.get(row); return err })
	}
	every(100*time.Millisecond, func(row int) error { return n.shop.change(row%(rows-s.StableRows), s.Owner) })
	return nil
}

// ShopSettings are the argument of OpenShop.
type ShopSettings struct {
	Database   string
	Owner      bool
	Release    int // selects the cached type; see openRelease
	StableRows int // the number of rows that are never invalidated
}

func (s *shop) record(f func(*Traffic)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f(&s.traffic)
}

func (s *shop) serve(request func(row int) error) {
	err := request(rand.N(rows))
	s.record(func(t *Traffic) {
		t.Requests++
		if err != nil {
			t.Failure = err.Error()
		}
	})
}

// recordWait records the duration of one call of the cache. Commits are left out, because the file
// system can delay them.
func (s *shop) recordWait(start time.Time) {
	wait := time.Since(start)
	s.record(func(t *Traffic) {
		t.Longest = max(t.Longest, wait)
		if wait > maxCacheWait {
			t.Slow++
		}
	})
}

func (s *shop) query(row int) (int, error) {
	text, err := os.ReadFile(filepath.Join(s.database, strconv.Itoa(row)))
	if errors.Is(err, os.ErrNotExist) {
		return 0, nil
	}
	version, parseErr := strconv.Atoi(string(text))
	return version, errors.Join(err, parseErr)
}

func (s *shop) get(row int) (int, error) {
	defer s.recordWait(time.Now())
	return s.maps[row%2].GetOrLoad(context.Background(), row, func(_ context.Context, row int) (int, error) {
		s.record(func(t *Traffic) { t.Queries[row]++ })
		return s.query(row)
	})
}

// change commits a new version of a row if the shop owns the database, and invalidates the row.
func (s *shop) change(row int, owner bool) error {
	version, err := s.query(row)
	if temp := filepath.Join(s.database, "commit"); owner && err == nil {
		version++
		err = errors.Join(os.WriteFile(temp, []byte(strconv.Itoa(version)), 0o600),
			os.Rename(temp, filepath.Join(s.database, strconv.Itoa(row))))
	}
	s.record(func(t *Traffic) { t.Invalidations[row]++ })
	start := time.Now()
	err = errors.Join(err, s.maps[row%2].Invalidate(context.Background(), row))
	s.recordWait(start)
	if err != nil || !owner {
		return err
	}
	return s.check(row, version)
}

func (s *shop) check(row, want int) error {
	got, err := s.get(row)
	if err == nil && got != want {
		err = fmt.Errorf("row %d has version %d in the cache, and %d in the database", row, got, want)
	}
	return err
}

// Report returns the traffic since the last report.
func (n *Node) Report(_ int, traffic *Traffic) error {
	n.shop.record(func(t *Traffic) { *traffic, *t = *t, Traffic{} })
	return nil
}

// Pending returns the number of pending invalidations.
func (n *Node) Pending(_ int, pending *int) error {
	*pending = n.cache.Stats().PendingInvalidations
	return nil
}

// StopShop stops the load.
func (n *Node) StopShop(int, *int) error {
	n.shop.stop()
	n.shop.clients.Wait()
	return nil
}

// Audit compares all cached rows with the database.
func (n *Node) Audit(int, *int) (err error) {
	for row := range rows {
		version, queryErr := n.shop.query(row)
		err = errors.Join(err, queryErr, n.shop.check(row, version))
	}
	return err
}

// With data directories, the two killed nodes return with entries that the survivor has since invalidated.
func TestSurvivorIsALocalCacheForAMinute(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	for name, disk := range map[string]bool{"in memory": false, "on disk": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			const outage, grace, localTTL = time.Minute, 5 * time.Second, 30 * time.Second
			c := &cluster{t: t, disk: disk, dir: t.TempDir()}
			t.Cleanup(c.stop)
			all, database := c.add(3), t.TempDir()
			c.start(all...)
			survivor, others := all[0], all[1:]
			for _, p := range all {
				p.call("OpenShop", ShopSettings{Database: database, Owner: p == survivor}, nil)
			}
			report := func() (traffic Traffic) {
				survivor.call("Report", 0, &traffic)
				if traffic.Failure != "" {
					t.Error(traffic.Failure)
				}
				return traffic
			}
			time.Sleep(3 * time.Second) // the load fills the cache
			for _, p := range others {
				p.kill()
			}
			time.Sleep(grace)
			report()
			time.Sleep(outage - grace)

			traffic, queries := report(), 0
			for row, n := range traffic.Queries {
				// The first query of the period may follow an invalidation from before it.
				queries += n
				if n > int((outage-grace)/localTTL)+1+traffic.Invalidations[row] {
					t.Errorf("row %d: %d queries for %d invalidations", row, n, traffic.Invalidations[row])
				}
			}
			t.Logf("%d requests, %d queries, the longest took %v", traffic.Requests, queries, traffic.Longest)
			// Other tests compete for the CPUs. TestSurvivorOfTwoNodesIsALocalCache, in virtual time,
			// allows no wait at all.
			if traffic.Requests < 1000 || traffic.Slow > traffic.Requests/200 {
				t.Errorf("%d of %d requests took longer than %v", traffic.Slow, traffic.Requests, maxCacheWait)
			}

			c.start(others...)
			for _, p := range others {
				p.call("OpenShop", ShopSettings{Database: database}, nil)
				p.call("StopShop", 0, nil) // its invalidations could conceal a lost one
			}
			survivor.call("StopShop", 0, nil)
			c.eventually("nothing is pending", func() bool {
				var pending int
				survivor.call("Pending", 0, &pending)
				return pending == 0
			})
			c.waitReady(all...)
			for _, p := range all {
				p.call("Audit", 0, nil)
			}
			report()
		})
	}
}
