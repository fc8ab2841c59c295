package integration

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// stalenessBound is the longest time for which GetOrLoad may return a value whose invalidation was lost.
const stalenessBound = time.Minute

// A priceStory is something that happens to a service whose nodes have cached all prices.
type priceStory struct {
	nodes    int // 3 by default
	durable  bool
	isCommon bool // it runs in the standard tier
	keys     int  // 12 by default
	cache    []imdgo.Option
	options  []imdgo.MapOption // a TTL of an hour by default
	play     func(*priceService)
}

// A priceService is a cluster in front of a database in which all keys have the same price.
type priceService struct {
	*fixture
	t       *testing.T
	options []imdgo.MapOption
	keys    []string
	maps    map[*imdgo.Cache]mapOf[int64]
	price   atomic.Int64
	queries atomic.Int64 // since the start of the story
}

// playStories plays each story for both kinds of maps.
func playStories(t *testing.T, stories map[string]priceStory) {
	for name, story := range stories {
		forEachKind(t, name, func(t *testing.T, f *fixture) {
			if !story.isCommon {
				testtier.Long(t)
			}
			s := newPriceService(t, f, story)
			story.play(s)
			for _, n := range s.Nodes() {
				s.Kill(n.Name) // a story need not end with a healthy cluster
			}
		})
	}
}

func newPriceService(t *testing.T, f *fixture, story priceStory) *priceService {
	s := &priceService{fixture: f, t: t, options: story.options, maps: make(map[*imdgo.Cache]mapOf[int64])}
	if s.options == nil {
		s.options = []imdgo.MapOption{imdgo.TTL(time.Hour)}
	}
	for i := range max(story.keys, 12) {
		s.keys = append(s.keys, fmt.Sprint(i))
	}
	log := imdgo.WithLogger(slog.New(slog.NewTextHandler(f.log, nil)))
	opts := []imdgotest.Option{imdgotest.WithCacheOptions(log), imdgotest.WithCacheOptions(story.cache...)}
	if story.durable {
		opts = append(opts, imdgotest.WithDataDirs(t.TempDir()))
	}
	if story.nodes == 0 {
		story.nodes = 3
	}
	s.Cluster = imdgotest.NewCluster(t, story.nodes, opts...)
	for range 2 { // the first loads may precede the partitions
		s.readAll()
		time.Sleep(2 * time.Second)
	}
	s.queries.Store(0)
	return s
}

// roles returns the names of the leader and of two followers.
func (s *priceService) roles() (leader, a, b string) {
	followers := s.Followers()
	return s.Leader().Name, followers[0].Name, followers[1].Name
}

func (s *priceService) prices(node string) mapOf[int64] {
	c := s.Node(node).Cache
	if s.maps[c] == nil {
		s.maps[c] = openOn[int64](s.t, s.fixture, node, s.options...)
	}
	return s.maps[c]
}

func (s *priceService) query(context.Context, string) (int64, error) {
	s.queries.Add(1)
	return s.price.Load(), nil
}

// update commits a new price, and invalidates all keys on a node.
func (s *priceService) update(node string) {
	s.t.Helper()
	s.price.Add(1)
	ok(s.t, s.prices(node).Invalidate(ctx, s.keys...))
}

// readAll reads all keys on the given nodes, or else on all, and returns the number of stale results.
func (s *priceService) readAll(nodes ...string) (stale int) {
	s.t.Helper()
	if nodes == nil {
		for _, n := range s.Nodes() {
			nodes = append(nodes, n.Name)
		}
	}
	for _, node := range nodes {
		for _, key := range s.keys {
			price, err := s.prices(node).GetOrLoad(ctx, key, s.query)
			ok(s.t, err)
			if price != s.price.Load() {
				stale++
			}
		}
	}
	return stale
}

// readFor calls readAll once a second.
func (s *priceService) readFor(d time.Duration, nodes ...string) {
	s.t.Helper()
	for end := time.Now().Add(d); time.Until(end) > 0; time.Sleep(min(time.Second, time.Until(end))) {
		s.readAll(nodes...)
	}
}

// wantFresh keeps reading, and checks that no result is stale once the bound has passed since a loss.
func (s *priceService) wantFresh(loss time.Time, nodes ...string) {
	s.t.Helper()
	s.readFor(time.Until(loss.Add(stalenessBound)), nodes...)
	for range 4 {
		if n := s.readAll(nodes...); n > 0 {
			s.t.Fatalf("%d reads are stale %v after the loss", n, time.Since(loss))
		}
		time.Sleep(4 * time.Second) // until values that were kept locally are gone
	}
}

// age makes the entries old enough to be reloaded as soon as they are in doubt.
func (s *priceService) age() { s.Advance(2 * stalenessBound) }

func (s *priceService) wantNoQuery() {
	s.t.Helper()
	s.readFor(stalenessBound)
	if n := s.queries.Load(); n != 0 {
		s.t.Errorf("%d queries, want none", n)
	}
	if n := s.log.count("event=invalidation_gap") + s.log.count("event=check_in_overdue"); n != 0 {
		s.t.Errorf("%d events about reloads, want none:\n%s", n, s.log)
	}
}

// wantEvent checks that an event has named a member and a remedy.
func (s *priceService) wantEvent(name, member string) {
	s.t.Helper()
	for line := range strings.Lines(s.log.String()) {
		_, details, found := strings.Cut(line, "event="+name+" member="+member)
		if found && strings.Contains(details, "remedy=") {
			return
		}
	}
	s.t.Errorf("no event %s names %s:\n%s", name, member, s.log)
}

// splitBrain leaves n1 in the original cluster, and n2 and n3 in a second one, which has updated the price.
func (s *priceService) splitBrain() {
	s.Leave("n2")
	s.Leave("n3")
	s.Isolate("n1")
	s.Start("n2")
	s.Start("n3")
	s.WaitReady()
	s.update("n2")
	s.readAll("n2", "n3")
}

// awaitMerge waits until all nodes follow one leader.
func (s *priceService) awaitMerge() {
	s.t.Helper()
	for start := time.Now(); time.Since(start) < time.Minute; time.Sleep(100 * time.Millisecond) {
		leaders := make(map[string]bool)
		for _, n := range s.Nodes() {
			leaders[n.Cache.Stats().Leader] = true
		}
		if len(leaders) == 1 && !leaders[""] {
			return
		}
	}
	s.t.Fatal("the clusters did not merge")
}

// crashAfterCommit restarts a follower between its commit and Invalidate. It returns the time of the commit.
func (s *priceService) crashAfterCommit() (node string, loss time.Time) {
	_, node, _ = s.roles()
	loss = time.Now()
	s.price.Add(1)
	s.Restart(node)
	s.WaitReady()
	return node, loss
}

func TestInvalidationThatNeverArrives(t *testing.T) {
	t.Parallel()
	crash := func(s *priceService) {
		s.age()
		node, loss := s.crashAfterCommit()
		s.wantFresh(loss)
		s.wantEvent("invalidation_gap", node)
	}
	playStories(t, map[string]priceStory{
		"a crash after the commit":      {isCommon: true, play: crash},
		"a crash with a data directory": {durable: true, play: crash},
		"a crash right after WaitReady": {play: func(s *priceService) {
			s.Start("n4")
			ok(s.t, s.Node("n4").Cache.WaitReady(ctx))
			s.price.Add(1)
			s.Kill("n4")
			s.wantFresh(time.Now())
		}},
		"a crash with pending invalidations": {play: func(s *priceService) {
			_, a, _ := s.roles()
			loss := time.Now()
			s.Isolate(a)
			s.update(a)
			s.Kill(a)
			s.Heal()
			s.Start(a)
			s.wantFresh(loss)
		}},
		"a dead member with a data directory": {durable: true, play: func(s *priceService) {
			_, a, _ := s.roles()
			s.Kill(a)
			s.price.Add(1)
			s.wantFresh(time.Now())
			s.wantEvent("check_in_overdue", a)
		}},
		"reads renew the entries": {options: []imdgo.MapOption{imdgo.MaxIdle(20 * time.Second)},
			play: func(s *priceService) {
				_, a, _ := s.roles()
				s.price.Add(1)
				s.Kill(a)
				s.wantFresh(time.Now())
			}},
		"the entries get a new TTL": {play: func(s *priceService) {
			node, loss := s.crashAfterCommit()
			time.Sleep(10 * time.Second)
			for _, key := range s.keys {
				_, err := s.prices(node).Expire(ctx, key, time.Hour)
				ok(s.t, err)
			}
			s.wantFresh(loss)
		}},
		"a load spans the crash": {isCommon: true, play: func(s *priceService) {
			leader, _, _ := s.roles()
			m, gate := s.prices(leader), make(chan struct{})
			var caller sync.WaitGroup
			caller.Go(func() {
				patient, cancel := context.WithTimeout(ctx, time.Minute)
				defer cancel()
				_, _ = m.GetOrLoad(patient, "slow", func(context.Context, string) (int64, error) {
					<-gate
					return 0, nil
				})
			})
			time.Sleep(time.Second)
			_, loss := s.crashAfterCommit()
			time.Sleep(10 * time.Second)
			close(gate)
			caller.Wait()
			s.keys = []string{"slow"}
			s.wantFresh(loss)
		}},
		"an isolated writer": {isCommon: true,
			options: []imdgo.MapOption{imdgo.TTL(time.Hour), imdgo.MaxStaleness(3 * time.Second)},
			play: func(s *priceService) {
				leader, a, b := s.roles()
				loss := time.Now()
				s.Isolate(a)
				s.update(a)
				s.wantFresh(loss, leader, b)
				s.wantEvent("check_in_overdue", a)
			}},
		"survivors without a quorum": {nodes: 5, play: func(s *priceService) {
			s.Kill("n3")
			s.Kill("n4")
			s.Kill("n5")
			loss := time.Now()
			s.update("n1")
			s.wantFresh(loss, "n2")
		}},
		"the last node of a graceful full stop": {durable: true, play: func(s *priceService) {
			s.Stop("n1")
			s.Stop("n2")
			time.Sleep(2 * time.Second)
			loss := time.Now()
			s.update("n3")
			s.Stop("n3")
			s.Start("n1")
			s.Start("n2")
			s.Start("n3")
			s.WaitReady()
			s.wantFresh(loss)
		}},
		"a change during a long full stop": {nodes: 1, durable: true, play: func(s *priceService) {
			s.Stop("n1")
			s.price.Add(1)
			loss := time.Now()
			time.Sleep(2 * stalenessBound)
			s.Start("n1")
			s.wantFresh(loss)
		}},
	})
}

func TestInvalidationThatMissesAReader(t *testing.T) {
	longUnlessRace(t)
	t.Parallel()
	playStories(t, map[string]priceStory{
		"an isolated reader": {isCommon: true, play: func(s *priceService) {
			leader, a, _ := s.roles()
			loss := time.Now()
			s.Isolate(a)
			s.update(leader)
			s.wantFresh(loss, a)
		}},
		// Both followers reach the leader of the metadata group, but not the partitions that the other one leads.
		"a cut between followers": {isCommon: true, keys: 50, play: func(s *priceService) {
			leader, a, b := s.roles()
			loss := time.Now()
			s.Cut(a, b)
			s.update(leader)
			s.wantFresh(loss)
		}},
		"a slow link between followers": {keys: 50, play: func(s *priceService) {
			leader, a, b := s.roles()
			loss := time.Now()
			s.Delay(a, b, 2*stalenessBound)
			s.update(leader)
			s.wantFresh(loss)
		}},
		"a writer that is cut off from some partitions": {keys: 50, play: func(s *priceService) {
			_, a, b := s.roles()
			loss := time.Now()
			s.Cut(a, b)
			s.update(a)
			s.wantFresh(loss)
		}},
		"a restart from a snapshot, without peers": {durable: true, options: []imdgo.MapOption{},
			cache: []imdgo.Option{imdgo.WithMemoryBytes(8 << 20)},
			play: func(s *priceService) {
				leader, a, _ := s.roles()
				for range 100 { // enough log for a snapshot
					ok(s.t, s.Node(leader).Cache.Set("filler", make([]byte, 200<<10)))
					time.Sleep(20 * time.Millisecond)
				}
				s.Stop(a)
				loss := time.Now()
				s.update(leader)
				time.Sleep(2 * stalenessBound)
				s.Isolate(a)
				s.Start(a)
				s.wantFresh(loss, a)
			}},
	})
}

func TestInvalidationThatTheClusterForgets(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	// loseMajority leaves one survivor, which has missed a committed invalidation.
	loseMajority := func(s *priceService) (dead, survivor string, loss time.Time) {
		leader, a, b := s.roles()
		s.Isolate(b)
		loss = time.Now()
		s.update(leader)
		s.Kill(leader)
		s.Kill(a)
		s.Heal()
		time.Sleep(5 * time.Second)
		return a, b, loss
	}
	playStories(t, map[string]priceStory{
		"a merge": {isCommon: true, play: func(s *priceService) {
			s.splitBrain()
			s.Heal()
			s.awaitMerge()
			s.wantFresh(time.Now())
		}},
		"a merge after a restart from data directories": {durable: true, play: func(s *priceService) {
			s.splitBrain()
			s.Kill("n2")
			s.Kill("n3")
			s.Heal()
			s.Start("n2")
			s.Start("n3")
			s.awaitMerge()
			s.wantFresh(time.Now())
		}},
		"Recover": {isCommon: true, play: func(s *priceService) {
			dead, survivor, loss := loseMajority(s)
			ok(s.t, s.Node(survivor).Cache.Cluster().Recover(ctx))
			s.Start(dead)
			s.WaitReady()
			s.wantFresh(loss)
		}},
		// n1 recovers alone, commits an invalidation, and crashes. Then n2 recovers from its outdated entries.
		"an automatic recovery from a stale survivor": {nodes: 1, play: func(s *priceService) {
			s.Start("n2")
			s.WaitReady()
			time.Sleep(5 * time.Second)
			s.Isolate("n2")
			time.Sleep(100 * time.Second)
			ok(s.t, s.Node("n1").Cache.WaitReady(ctx))
			loss := time.Now()
			s.update("n1")
			s.Kill("n1")
			s.Heal()
			s.Start("n1")
			s.WaitReady()
			s.wantFresh(loss)
		}},
		// A store of those loads would wait for the next cluster, which has no record of n3 or its commit.
		"a restart of all nodes, with loads before they have joined": {play: func(s *priceService) {
			s.Kill("n1")
			s.Kill("n2")
			time.Sleep(2 * time.Second) // until n3 no longer refers n1 to a leader
			s.Start("n1")
			s.readAll("n1")
			loss := time.Now()
			s.price.Add(1)
			s.Kill("n3")
			s.Start("n2")
			s.Start("n3")
			s.WaitReady()
			s.wantFresh(loss)
		}},
		"a restart of all nodes, with a nested call after the join": {play: func(s *priceService) {
			s.Kill("n1")
			s.Kill("n2")
			time.Sleep(2 * time.Second)
			s.Start("n1")
			prices := s.prices("n1")
			var callers sync.WaitGroup
			load := func(key string, query func(context.Context, string) (int64, error)) {
				callers.Go(func() {
					_, err := prices.GetOrLoad(ctx, key, query)
					ok(s.t, err)
				})
				time.Sleep(200 * time.Millisecond)
			}
			respond := make(chan struct{})
			load("part", func(context.Context, string) (int64, error) {
				price := s.price.Load()
				<-respond
				return price, nil
			})
			loss := time.Now()
			s.price.Add(1)
			s.Kill("n3")
			s.Start("n2")
			s.Start("n3")
			s.WaitReady()
			load("page", func(ctx context.Context, _ string) (int64, error) {
				return prices.GetOrLoad(ctx, "part", s.query)
			})
			close(respond)
			callers.Wait()
			s.keys = []string{"page"}
			s.wantFresh(loss)
		}},
		"a removed process rejoins, and crashes": {play: func(s *priceService) {
			_, a, _ := s.roles()
			s.Isolate(a)
			time.Sleep(2 * stalenessBound)
			s.Heal()
			s.awaitMerge()
			s.WaitReady()
			s.readFor(stalenessBound)
			s.price.Add(1)
			s.Kill(a)
			s.wantFresh(time.Now())
		}},
	})
}

func TestOrdinaryEventsCauseNoReload(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	rollingRestart := func(s *priceService) {
		s.age()
		for _, n := range s.Nodes() {
			s.Stop(n.Name)
			s.Start(n.Name)
			s.WaitReady()
			s.readAll()
		}
		s.wantNoQuery()
	}
	scaleDown := func(stop func(*imdgotest.Cluster, string)) func(*priceService) {
		return func(s *priceService) {
			s.age()
			for len(s.Nodes()) > 1 {
				stop(s.Cluster, s.Leader().Name)
				s.WaitReady()
			}
			s.wantNoQuery()
		}
	}
	playStories(t, map[string]priceStory{
		"a rolling restart":                       {isCommon: true, play: rollingRestart},
		"a rolling restart with data directories": {durable: true, play: rollingRestart},
		"a restart of the only node":              {nodes: 1, durable: true, play: rollingRestart},
		"a scale-down with Close":                 {isCommon: true, play: scaleDown((*imdgotest.Cluster).Stop)},
		"a scale-down with Leave":                 {play: scaleDown((*imdgotest.Cluster).Leave)},
		"a scale-down with data directories":      {durable: true, play: scaleDown((*imdgotest.Cluster).Leave)},
		"a test advances the clock": {isCommon: true, play: func(s *priceService) {
			s.Advance(30 * time.Minute)
			s.wantNoQuery()
		}},
		"a full cache": {cache: []imdgo.Option{imdgo.WithMemoryBytes(8 << 20)}, play: func(s *priceService) {
			pinned := open[int, []byte](s.t, s.Leader().Cache, "pinned", imdgo.NoEviction)
			for key := 0; pinned.Set(ctx, key, make([]byte, 64<<10)) == nil; key++ {
			}
			s.keys = nil // they may have been evicted
			s.wantNoQuery()
		}},
		// An isolated node queries the database for the partitions that it does not hold.
		"network partitions of 5 s": {keys: 200, cache: []imdgo.Option{imdgo.WithReplicationFactor(3)},
			play: func(s *priceService) {
				s.age()
				for phase := range 10 { // between two check-ins
					s.readFor(10*time.Second + 500*time.Millisecond)
					leader, follower, _ := s.roles()
					s.Isolate([]string{leader, follower}[phase%2])
					s.readFor(5 * time.Second)
					s.Heal()
				}
				s.wantNoQuery()
			}},
		"continuous invalidations of other keys": {play: func(s *priceService) {
			s.age()
			leader, a, _ := s.roles()
			s.Delay(leader, a, 50*time.Millisecond)
			m := s.prices(a)
			busy, stop := context.WithCancel(ctx)
			var writers sync.WaitGroup
			for i := range 3 {
				time.Sleep(30 * time.Millisecond)
				writers.Go(func() {
					for busy.Err() == nil {
						_ = m.Invalidate(ctx, fmt.Sprint("other", i))
						time.Sleep(time.Millisecond)
					}
				})
			}
			s.wantNoQuery()
			stop()
			writers.Wait()
		}},
	})
}

// After a crash, each key is reloaded about once, the reloads are spread out, and no session is lost.
func TestCrashCausesNoStampede(t *testing.T) {
	t.Parallel()
	const keys = 1000
	playStories(t, map[string]priceStory{"": {keys: keys, play: func(s *priceService) {
		leader, a, b := s.roles()
		ok(s.t, mapOn[string](s.t, s.Cluster, a, "sessions").Set(ctx, "token", "user"))
		s.age()
		s.Restart(a)
		var peak int64
		for range 130 {
			time.Sleep(time.Second)
			before := s.queries.Load()
			s.readAll(leader, b)
			peak = max(peak, s.queries.Load()-before)
		}
		if total := s.queries.Load(); total < keys || total > keys*12/10 || peak > keys/20 {
			s.t.Errorf("%d queries and at most %d per second, want about %d and at most %d", total, peak, keys, keys/20)
		}
		if _, found := mapOn[string](s.t, s.Cluster, b, "sessions").Get("token"); !found {
			s.t.Error("the session is lost")
		}
	}}})
}

func TestCacheThatNoNodeCanJoinNeverChecksIn(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newSingleNode(t)
		m := open[string, int](t, c, "m", imdgo.TTL(0)) // while an entry has a TTL, the leader logs the time
		var db countingSource
		read := func() uint64 {
			_, err := m.GetOrLoad(ctx, "k", db.load)
			ok(t, err)
			time.Sleep(5 * time.Second)
			return c.Stats().AppliedIndex
		}
		before := read()
		time.Sleep(3 * stalenessBound)
		if after := read(); after != before {
			t.Errorf("the log has grown by %d entries, want none", after-before)
		}
		db.wantQueries(t, 1)
	})
}

// A statement that waits for a row lock commits after its sender has died. A reload before that must end no doubt.
func TestCommitAfterTheWritersDeath(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		prices := open[string, int](t, c.Leader().Cache, "prices")
		readFor := func(d time.Duration, row int) (last string) {
			for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
				last = result(prices.GetOrLoad(ctx, "tea", loadValue(row)))
			}
			return last
		}
		readFor(time.Minute, 3)
		c.Restart(c.Followers()[0].Name)
		readFor(10*time.Second, 3)
		wantResults(t, readFor(time.Minute, 4), "4 <nil>")
	})
}
