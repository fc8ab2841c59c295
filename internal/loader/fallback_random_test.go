package loader_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// This file searches for fallbacks that are staler than fallback.go allows. The chaos harness reaches no fallback,
// because its database never fails. The search accepts any error of a read; fallback_test.go checks those.

const (
	numRows = 40
	rowTTL  = 150 * time.Second
	// maxQuery is the time of the slowest query.
	maxQuery = 1500 * ms
	// minStall is the time after which a load that reaches its deadline has failed.
	minStall = 500 * ms
	// maxFailover is the time after a crash in which an invalidation might return before the others have it.
	maxFailover = 6 * time.Second
)

// errNoUser reports a missing row in a way that imdgo does not know.
var errNoUser = errors.New("user not found")

// Two nodes read and change rows at random. The third crashes twice between a commit and its invalidation, and each
// time, the database then goes down. See [search.check] for what must hold.
//
// Six seeds cover each kind of expiry with the crash of a follower and of the leader. IMDGO_SOAK=1 runs 300. A seed
// does not fix the order of the goroutines, so repeat one that has failed with -count.
func TestFallbacksDuringRandomOutages(t *testing.T) {
	testtier.Long(t)
	seeds := 6
	if testtier.IsSoak() {
		seeds = 300
	}
	runs, fallbacks := 0, 0
	for seed := range seeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			run(t, 3, func(f *fixture) {
				s := newSearch(f, seed)
				s.run()
				runs++
				fallbacks += s.fallbacks
			})
		})
	}
	if runs == seeds && fallbacks == 0 { // a single seed can have none
		t.Error("no read has fallen back on a row whose invalidation was lost")
	}
}

// A lockedRand is a source of random numbers that is safe for concurrent use.
type lockedRand struct {
	mu     sync.Mutex
	source *rand.Rand
}

// intN returns a number below n.
func (r *lockedRand) intN(n int) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.source.IntN(n)
}

func pick[T any](r *lockedRand, choices ...T) T { return choices[r.intN(len(choices))] }

// A loadedRow describes a cached value. The value itself is an index in flakyDatabase.loaded.
type loadedRow struct {
	revision int
	at       time.Time // when its load ended
}

// A flakyDatabase has rows with revisions, and can be down. Every fourth revision of a row is its deletion.
type flakyDatabase struct {
	random *lockedRand

	mu        sync.Mutex
	isDown    bool
	revisions [numRows]int
	failedAt  [numRows]time.Time // when a load of the row last failed in a way that allows a fallback
	loaded    []loadedRow
}

func (db *flakyDatabase) setDown(isDown bool) {
	db.mu.Lock()
	defer db.mu.Unlock()
	db.isDown = isDown
}

// commit changes a row, and returns its new revision.
func (db *flakyDatabase) commit(key int) int {
	db.mu.Lock()
	defer db.mu.Unlock()
	db.revisions[key]++
	return db.revisions[key]
}

// newValue returns the value of a load that has read the given revision, and ends now.
func (db *flakyDatabase) newValue(revision int) int {
	db.mu.Lock()
	defer db.mu.Unlock()
	db.loaded = append(db.loaded, loadedRow{revision, time.Now()})
	return len(db.loaded) - 1
}

func (db *flakyDatabase) describe(value int) loadedRow {
	db.mu.Lock()
	defer db.mu.Unlock()
	return db.loaded[value]
}

func (db *flakyDatabase) recordFailure(keys ...int) {
	db.mu.Lock()
	defer db.mu.Unlock()
	for _, key := range keys {
		db.failedAt[key] = time.Now()
	}
}

// recordStall records a failure if a load has run from start until its deadline, for long enough to allow a fallback.
func (db *flakyDatabase) recordStall(ctx context.Context, start time.Time, keys ...int) {
	deadline, hasDeadline := ctx.Deadline()
	if hasDeadline && !time.Now().Before(deadline) && time.Since(start) >= minStall {
		db.recordFailure(keys...)
	}
}

func (db *flakyDatabase) lastFailure(key int) time.Time {
	db.mu.Lock()
	defer db.mu.Unlock()
	return db.failedAt[key]
}

// loadMany reads the rows when it starts, and omits those that are deleted.
func (db *flakyDatabase) loadMany(ctx context.Context, keys []int) (map[int]int, error) {
	db.mu.Lock()
	revisions := db.revisions
	isDown := db.isDown
	db.mu.Unlock()
	start := time.Now()
	select {
	case <-time.After(pick(db.random, quick, quick, slow, 400*ms, maxQuery)):
	case <-ctx.Done():
		db.recordStall(ctx, start, keys...)
		return nil, ctx.Err()
	}
	if isDown {
		db.recordFailure(keys...)
		return nil, pick[error](db.random, errDown, context.Canceled, (*brokenError)(nil))
	}
	values := make(map[int]int)
	for _, key := range keys {
		isDeleted := revisions[key]%4 == 3
		if !isDeleted {
			values[key] = db.newValue(revisions[key])
		}
	}
	return values, nil
}

// load reports a deleted row with one of three errors, depending on its key.
func (db *flakyDatabase) load(ctx context.Context, key int) (int, error) {
	values, err := db.loadMany(ctx, []int{key})
	value, found := values[key]
	switch {
	case found || err != nil:
		return value, err
	case key%3 == 0:
		return 0, sql.ErrNoRows
	case key%3 == 1:
		return 0, imdgo.ErrNotFound
	}
	db.recordFailure(key)
	return 0, errNoUser
}

// pageFrom returns the load function of a page, which shows the row that it gets from m.
func (db *flakyDatabase) pageFrom(m loadingMap) loadFunc {
	return func(ctx context.Context, key int) (int, error) {
		start := time.Now()
		row, err := m.GetOrLoad(ctx, key, db.load)
		if err != nil {
			db.recordStall(ctx, start, key)
			return 0, err
		}
		return db.newValue(db.describe(row).revision), nil
	}
}

// An instance is a node that does not crash, with its maps.
type instance struct {
	cache       *imdgo.Cache
	rows, pages intMap
	tracked     *imdgo.InvalidationMap[int, int]
}

// A rowHistory is what a read may expect of a row.
type rowHistory struct {
	invalidated int       // the newest revision whose invalidation has returned
	lost        int       // the newest revision whose invalidation was lost
	lostAt      time.Time // when that revision was committed
}

// A search is one run of TestFallbacksDuringRandomOutages.
type search struct {
	*fixture
	random                 *lockedRand
	db                     *flakyDatabase
	instances              []instance
	victim                 string // the node that crashes
	hasRefresh, hasMaxIdle bool

	mu        sync.Mutex
	history   [numRows]rowHistory
	crashedAt time.Time
	fallbacks int // reads that have returned a row over a minute after its invalidation was lost
}

func newSearch(f *fixture, seed int) *search {
	r := &lockedRand{source: rand.New(rand.NewPCG(uint64(seed), 1))}
	s := &search{fixture: f, random: r, db: &flakyDatabase{random: r}, hasRefresh: seed%3 == 1, hasMaxIdle: seed%3 == 2}
	for key := range numRows {
		s.db.revisions[key] = pick(r, 1, 2) // so that many of the lost changes are deletions
	}
	victim := seed % 2 // the leader is first
	s.victim = f.nodes[victim].Name
	s.instances = []instance{s.openInstance(1 - victim), s.openInstance(2)}
	return s
}

func (s *search) openInstance(node int) instance {
	opts := []imdgo.MapOption{imdgo.TTL(rowTTL), tagged}
	if s.hasRefresh {
		opts = append(opts, imdgo.RefreshAfter(100*time.Second))
	}
	cache := s.nodes[node].Cache
	tracked, err := imdgo.OpenInvalidationMap[int, int](cache, "tracked", opts...)
	s.must(err)
	if s.hasMaxIdle { // an invalidation map does not take it
		opts = []imdgo.MapOption{imdgo.MaxIdle(40 * time.Second), tagged}
	}
	return instance{cache, s.replicated(node, "rows", opts...), s.replicated(node, "pages", opts...), tracked}
}

func (s *search) run() {
	s.serve(20*time.Second, 80*time.Second)
	for range 2 {
		s.crashAfterCommits()
		s.serve(0, 20*time.Second)
		s.db.setDown(true)
		s.serve(70*time.Second, 110*time.Second) // beyond the minute
		for range 4 {                            // the database flaps
			s.db.setDown(false)
			s.serve(0, 3*time.Second)
			s.db.setDown(true)
			s.serve(0, 3*time.Second)
		}
		s.db.setDown(false)
		s.serve(30*time.Second, 40*time.Second)
	}
	s.calls.Wait()
}

// serve starts 20 reads per second, and a change about every 6 s, for a random time between the limits.
func (s *search) serve(shortest, longest time.Duration) {
	const interval = 50 * ms
	reads := int(shortest/interval) + s.random.intN(int((longest-shortest)/interval))
	for range reads {
		s.calls.Go(s.readAndCheck)
		if s.random.intN(120) == 0 {
			s.calls.Go(s.change)
		}
		time.Sleep(interval)
	}
}

// crashAfterCommits changes every other row on behalf of the victim, which crashes before it can invalidate them.
func (s *search) crashAfterCommits() {
	s.mu.Lock()
	s.crashedAt = time.Now()
	for key := s.random.intN(2); key < numRows; key += 2 {
		s.history[key].lost = s.db.commit(key)
		s.history[key].lostAt = s.crashedAt
	}
	s.mu.Unlock()
	s.cluster.Kill(s.victim)
	s.cluster.Start(s.victim)
}

// change commits and invalidates a row, even while the queries fail.
func (s *search) change() {
	in := pick(s.random, s.instances...)
	key := s.random.intN(numRows)
	revision := s.db.commit(key)
	var err error
	switch n := s.random.intN(40); {
	case n == 0:
		err = errors.Join(in.rows.InvalidateAll(bg), in.tracked.InvalidateAll(bg), in.pages.InvalidateAll(bg))
	case n < 20:
		err = in.cache.InvalidateTags(bg, tagOf(key))
	default:
		err = errors.Join(in.rows.Invalidate(bg, key), in.tracked.Invalidate(bg, key), in.pages.Invalidate(bg, key))
	}
	s.wantErr(err, nil)

	s.mu.Lock()
	healthyAt := s.crashedAt.Add(maxFailover)
	s.mu.Unlock()
	time.Sleep(time.Until(healthyAt)) // until then, the other node may still serve the old row

	s.mu.Lock()
	defer s.mu.Unlock()
	s.history[key].invalidated = max(s.history[key].invalidated, revision)
}

func (s *search) readAndCheck() {
	s.mu.Lock()
	history := s.history
	s.mu.Unlock()
	start := time.Now()
	kind := pick(s.random, "row", "batch", "tracked row", "page of a row", "page of a tracked row")
	values, err := s.readKind(kind)
	if err != nil {
		return // a read may fail whenever it has no fallback
	}
	for key, value := range values {
		if err := s.check(key, s.db.describe(value), start, history[key]); err != nil {
			s.Errorf("%s %d, read at %s: %v", kind, key, start.Format(time.StampMilli), err)
		}
	}
}

// readKind makes a random read of the given kind, and returns its values by key.
func (s *search) readKind(kind string) (map[int]int, error) {
	ctx, cancel := context.WithTimeout(bg, pick(s.random, 300*ms, 2*time.Second, 4*time.Second))
	defer cancel()
	in := pick(s.random, s.instances...)
	key := s.random.intN(numRows)
	var value int
	var err error
	switch kind {
	case "batch":
		return in.rows.GetOrLoadMany(ctx, []int{key, s.random.intN(numRows), s.random.intN(numRows)}, s.db.loadMany)
	case "row":
		value, err = in.rows.GetOrLoad(ctx, key, s.db.load)
	case "tracked row":
		value, err = in.tracked.GetOrLoad(ctx, key, s.db.load)
	case "page of a row":
		value, err = in.pages.GetOrLoad(ctx, key, s.db.pageFrom(in.rows))
	case "page of a tracked row":
		value, err = in.pages.GetOrLoad(ctx, key, s.db.pageFrom(in.tracked))
	}
	return map[int]int{key: value}, err
}

// check returns an error if a read must not have got the row, given its start and the row's history at that time.
//
// No read gets a row that was invalidated before it started, or that has expired. A minute after a lost invalidation,
// it gets the old row only if a query for that row has just failed, or the map has RefreshAfter.
func (s *search) check(key int, got loadedRow, start time.Time, h rowHistory) error {
	const slack = 2 * time.Second
	isExpired := !s.hasMaxIdle && start.Sub(got.at) > rowTTL+slack
	isOverdue := got.revision < h.lost && start.Sub(h.lostAt) > time.Minute+slack
	hasJustFailed := start.Sub(s.db.lastFailure(key)) <= 1100*ms // the pause is a second
	switch {
	case got.revision < h.invalidated:
		return fmt.Errorf("got revision %d after the invalidation for %d", got.revision, h.invalidated)
	case isExpired:
		return fmt.Errorf("got a value that is %v old", start.Sub(got.at))
	case isOverdue && !hasJustFailed && !s.hasRefresh:
		return fmt.Errorf("got the overdue revision %d from a healthy database", got.revision)
	case isOverdue:
		s.mu.Lock()
		defer s.mu.Unlock()
		s.fallbacks++
	}
	return nil
}
