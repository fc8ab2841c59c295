package integration

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// smallNode holds the options of a node whose budget leaves 2 MiB for the Raft log. The log is compacted
// when it reaches a third of that.
var smallNode = []imdgo.Option{imdgo.WithMemoryBytes(20 << 20)}

// setPages writes count values of the given size in one operation.
func setPages(t *testing.T, m *imdgo.Map[string, []byte], prefix string, count, size int) {
	t.Helper()
	pages := make(map[string][]byte)
	for i := range count {
		pages[fmt.Sprint(prefix, "/", i)] = make([]byte, size)
	}
	ok(t, m.SetMany(ctx, pages))
}

// snapshotCounter is a log handler that counts installed snapshots.
type snapshotCounter struct {
	slog.Handler
	count atomic.Int64
}

func newSnapshotCounter() *snapshotCounter { return &snapshotCounter{Handler: slog.DiscardHandler} }

func (s *snapshotCounter) Enabled(context.Context, slog.Level) bool { return true }
func (s *snapshotCounter) WithAttrs([]slog.Attr) slog.Handler       { return s }
func (s *snapshotCounter) WithGroup(string) slog.Handler            { return s }
func (s *snapshotCounter) Handle(_ context.Context, r slog.Record) error {
	if strings.HasPrefix(r.Message, "Installed remote snapshot") {
		s.count.Add(1)
	}
	return nil
}

// A follower pauses for 10 ms, during which the leader writes three batches of half a megabyte, more than
// its log usually retains. The follower must still catch up from the log rather than from a snapshot.
func TestBrieflyLaggingFollowerCatchesUpFromLog(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		sent := newSnapshotCounter()
		c := imdgotest.NewCluster(t, 3,
			imdgotest.WithCacheOptions(imdgo.WithMemoryBytes(30<<20), imdgo.WithLogger(slog.New(sent))))
		leader, late := c.Leader(), c.Followers()[0]
		m := mapOn[[]byte](t, c, leader.Name, "pages")
		for i := range 200 {
			setPages(t, m, fmt.Sprint("small ", i), 100, 1000)
		}
		ok(t, c.Converged(ctx))
		time.Sleep(5 * time.Second)
		before := sent.count.Load()
		c.Cut(leader.Name, late.Name)
		for i := range 3 {
			setPages(t, m, fmt.Sprint("large ", i), 8, 64<<10)
		}
		time.Sleep(10 * time.Millisecond)
		c.Delay(leader.Name, late.Name, time.Millisecond)
		c.Heal()
		wantWithinBudget(t, c, 3*time.Second)
		if n := sent.count.Load() - before; n > 0 {
			t.Errorf("sent %d snapshots to a follower that was 10 ms behind, want 0", n)
		}
	})
}

// A pod is replaced during writes. If the leader retained its log for the pod that has left, the log would stay as
// full as during the new pod's snapshot transfer, and loaded values would have to wait.
func TestDepartedMemberDoesNotHoldBackLoadedValues(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3, imdgotest.WithCacheOptions(smallNode...))
		m := mapOn[[]byte](t, c, c.Leader().Name, "pages")
		write := func(batches int) {
			for range batches {
				setPages(t, m, "page", 2, 64<<10)
			}
		}
		write(8) // the log is compacted, so a new member needs a snapshot
		ok(t, c.Converged(ctx))
		c.Leave(c.Followers()[0].Name)
		write(8)
		ok(t, c.Start("n4").Cache.WaitReady(ctx))
		for i := range 32 {
			write(1)
			key := fmt.Sprint(i)
			_, err := m.GetOrLoad(ctx, key, func(context.Context, string) ([]byte, error) { return []byte(key), nil })
			ok(t, err)
			if _, stored := m.Get(key); !stored {
				t.Fatalf("the value of load %d was not stored", i)
			}
		}
	})
}

// A follower is disconnected for so long that it needs a snapshot, although the snapshot is only one batch
// ahead. The follower drops its old state first.
func TestFollowerDropsOldStateBeforeInstallingSnapshot(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		sent := newSnapshotCounter()
		c := imdgotest.NewCluster(t, 3,
			imdgotest.WithCacheOptions(append(smallNode, imdgo.WithLogger(slog.New(sent)))...))
		leader, late := c.Leader(), c.Followers()[0]
		m := mapOn[[]byte](t, c, leader.Name, "pages")
		for i := range 130 {
			setPages(t, m, fmt.Sprint("small ", i), 100, 1000)
		}
		ok(t, c.Converged(ctx))
		c.Cut(leader.Name, late.Name)
		time.Sleep(5 * time.Second) // the leader no longer considers it connected
		before := sent.count.Load()
		for i := range 2 {
			setPages(t, m, fmt.Sprint("large ", i), 8, 64<<10)
		}
		c.Delay(leader.Name, late.Name, time.Millisecond)
		c.Heal()
		wantWithinBudget(t, c, 3*time.Second)
		if n := sent.count.Load() - before; n != 1 {
			t.Errorf("sent %d snapshots, want 1", n)
		}
	})
}

// wantWithinBudget checks every millisecond for d that each node is within its memory budget.
func wantWithinBudget(t *testing.T, c *imdgotest.Cluster, d time.Duration) {
	t.Helper()
	over, worst := 0, ""
	for start := time.Now(); time.Since(start) < d; time.Sleep(time.Millisecond) {
		for _, n := range c.Nodes() {
			if s := n.Cache.Stats(); s.UsedBytes > s.BudgetBytes {
				over++
				worst = fmt.Sprintf("%s takes %.1f of %.1f MiB", n.Name, float64(s.UsedBytes)/(1<<20),
					float64(s.BudgetBytes)/(1<<20))
			}
		}
	}
	if over > 0 {
		t.Errorf("%d samples were over the budget, the last: %s", over, worst)
	}
}

// The leader's newest log entry is a Raft barrier, and everything before it has been compacted. A follower
// needs a snapshot. The leader must send it only once, even if no write follows.
func TestSnapshotIsSentOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		sent := newSnapshotCounter()
		c := imdgotest.NewCluster(t, 3,
			imdgotest.WithCacheOptions(append(smallNode, imdgo.WithLogger(slog.New(sent)))...))
		leader, late, other := c.Leader(), c.Followers()[0], c.Followers()[1]
		c.Delay(leader.Name, late.Name, time.Millisecond) // otherwise no time passes in the bubble
		m := mapOn[[]byte](t, c, leader.Name, "pages")
		write := func(batches int) {
			for i := range batches {
				setPages(t, m, fmt.Sprint(i), 8, 64<<10)
			}
		}
		write(3)
		time.Sleep(5 * time.Second)
		c.Cut(leader.Name, late.Name)
		write(3)
		c.Heal()
		time.Sleep(500 * time.Millisecond)
		c.Cut(leader.Name, late.Name)
		write(2)
		c.Reset(leader.Name, other.Name) // the leader logs a barrier
		time.Sleep(4 * time.Second)      // the leader no longer considers the follower connected
		before := sent.count.Load()
		c.Heal()
		time.Sleep(time.Minute)
		if n := sent.count.Load() - before; n > 1 { // 0 if a transfer was already in progress
			t.Errorf("sent %d snapshots in a minute without writes, want 1", n)
		}
		ok(t, c.Converged(ctx))
	})
}

// Two nodes have a budget of 80 MiB, and one has 20 MiB. An operation that does not fit the small node's
// log is rejected on every node, and the small node stays within its budget.
func TestSmallestBudgetLimitsOperationSize(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var warned lockedBuffer
		c := imdgotest.NewCluster(t, 3, imdgotest.WithManualStart(),
			imdgotest.WithCacheOptions(imdgo.WithLogger(slog.New(slog.NewTextHandler(&warned,
				&slog.HandlerOptions{Level: slog.LevelWarn})))))
		c.Start("n1", imdgo.WithMemoryBytes(80<<20))
		c.Start("n2", imdgo.WithMemoryBytes(80<<20))
		c.WaitReady()
		m := mapOn[[]byte](t, c, "n1", "pages")
		setPages(t, m, "large", 40, 64<<10)
		small := c.Start("n3", imdgo.WithMemoryBytes(20<<20))
		c.WaitReady()
		for i := range 160 {
			setPages(t, m, fmt.Sprint("small ", i), 100, 1000)
		}
		for _, n := range c.Nodes() {
			large := make(map[string][]byte)
			for i := range 40 {
				large[fmt.Sprint(i)] = make([]byte, 64<<10)
			}
			err := mapOn[[]byte](t, c, n.Name, "pages").SetMany(ctx, large)
			wantErr(t, err, imdgo.ErrTooLarge)
			if id := small.Cache.Stats().NodeID; !strings.Contains(err.Error(), id) {
				t.Errorf("the error %q does not name the node with the smallest budget, %s", err, id)
			}
		}
		setPages(t, m, "as large as possible", 1, 690_000)
		wantWithinBudget(t, c, time.Minute)
		const warning = "small memory budget limits the cluster's maximum write size"
		if got := warned.String(); strings.Count(got, warning) != 1 ||
			!strings.Contains(got, small.Cache.Stats().NodeID) {
			t.Errorf("log = %q, want one warning that names the node", got)
		}
	})
}

// A follower is isolated while it receives a snapshot over a slow link, and writes continue. The leader
// retains the log entries that follow the snapshot, but must not retain them forever.
func TestHungFollowerDoesNotGrowTheLog(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	const share, size, keys = 2 << 20, 64 << 10, 80
	const limit = share / 3
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3, imdgotest.WithCacheOptions(smallNode...))
		leader, late := c.Leader(), c.Followers()[0].Name
		m := mapOn[[]byte](t, c, leader.Name, "filler")
		logBytes := func() int64 { return leader.Cache.Stats().LogBytes }
		written := 0
		write := func() {
			ok(t, m.Set(ctx, fmt.Sprint(written%keys), make([]byte, size)))
			written++
			time.Sleep(50 * time.Millisecond)
		}
		for range keys {
			write()
		}
		stateBytes := leader.Cache.Stats().UsedBytes
		eventually(t, "the log is compacted", func() bool { return logBytes() <= limit })
		for _, n := range c.Nodes() {
			if n.Name != late {
				c.Delay(n.Name, late, 50*time.Millisecond)
			}
		}
		restarted := c.Restart(late)
		for logBytes() < limit*5/4 { // the leader keeps the entries that follow the snapshot
			write()
		}
		if n := restarted.Cache.Stats().Entries; n != 0 {
			t.Fatalf("%s has %d entries: it has already installed the snapshot", late, n)
		}
		c.Isolate(late)
		peak, start := int64(0), time.Now()
		for time.Since(start) < 30*time.Second {
			write()
			peak = max(peak, logBytes())
		}
		if peak > share {
			t.Errorf("the log took up to %d bytes, want at most %d", peak, share)
		}
		t.Logf("%d MB of state, up to %d MB of log, %d MB written during the transfer", stateBytes>>20, peak>>20,
			int64(written-keys)*size>>20)
		c.Heal()
		c.WaitReady()
		ok(t, c.Converged(ctx))
		if n := restarted.Cache.Stats().Entries; n != keys {
			t.Errorf("%s has %d entries, want %d", late, n, keys)
		}
	})
}

// One follower is isolated for a while. Then a follower and a new node receive snapshots over slow links
// while the leader writes values up to the maximum size. The log stays within its share of the memory
// budget plus its reserve, and no write is slow.
func TestLogStaysWithinItsShareDuringSnapshotTransfers(t *testing.T) {
	testtier.Long(t)
	skipUnderRace(t)
	t.Parallel()
	const budget = 5 << 20 // 2 MiB for the log, 1 MiB for decoded values
	for _, size := range []int{1 << 10, 64 << 10, 256 << 10, 690_000} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := imdgotest.NewCluster(t, 3, imdgotest.WithCacheOptions(imdgo.WithMemoryBytes(budget)))
				p := newPressure(t, c)
				p.unused.Store(budget/5 - budget/10) // the share for decoded values, less the log's reserve
				leader, late := c.Leader(), c.Followers()[0].Name
				m := mapOn[[]byte](t, c, leader.Name, "large")
				interval := 5 * time.Millisecond * time.Duration(max(1, size/(64<<10))) // 13 MB/s of large values
				longest := time.Duration(0)
				write := func(d time.Duration) {
					for start := time.Now(); time.Since(start) < d; {
						many := make(map[string][]byte)
						for len(many) <= (32<<10)/size {
							many[fmt.Sprint(rand.IntN(4<<20/size))] = make([]byte, size)
						}
						at := time.Now()
						ok(t, m.SetMany(ctx, many))
						longest = max(longest, time.Since(at))
						time.Sleep(interval)
					}
				}
				write(2 * time.Second)
				c.Isolate(late)
				write(5 * time.Second)
				c.Heal()
				for _, n := range c.Nodes() {
					if n.Name != late {
						c.Delay(n.Name, late, 50*time.Millisecond)
					}
				}
				c.Restart(late)
				write(5 * time.Second)
				c.Start("n4")
				c.Delay(leader.Name, "n4", 20*time.Millisecond)
				write(5 * time.Second)
				wantErr(t, m.Set(ctx, "k", make([]byte, 700_000)), imdgo.ErrTooLarge)
				p.stop()
				if longest > time.Second {
					t.Errorf("a write took %v", longest)
				}
				t.Logf("%d samples, the longest write took %v", p.samples, longest)
				c.Heal()
				c.WaitReady()
			})
		})
	}
}

// The leader sends a snapshot to a follower during writes. If it compacted the entries after the snapshot
// before the follower received them, the follower would need another snapshot. It would lag for as long as
// the writes continue, and the cluster could not tolerate another failure.
func TestFollowerCatchesUpDuringWrites(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	const delay = 10 * time.Millisecond
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3, imdgotest.WithCacheOptions(smallNode...))
		leader, late := c.Leader(), c.Followers()[0]
		m := mapOn[[]byte](t, c, leader.Name, "pages")
		write := func(d time.Duration, each func()) {
			for i, start := 0, time.Now(); time.Since(start) < d; i++ {
				ok(t, m.Set(ctx, fmt.Sprint(i%200), make([]byte, 16_000)))
				time.Sleep(2 * time.Millisecond)
				each()
			}
		}
		c.Isolate(late.Name)
		write(4*time.Second, func() {})
		c.Heal()
		c.Delay(leader.Name, late.Name, delay)
		write(3*time.Second, func() {})
		writes, behind := 0, 0
		write(5*time.Second, func() {
			writes++
			if late.Cache.Stats().AppliedIndex+100 < leader.Cache.Stats().AppliedIndex {
				behind++
			}
		})
		if behind > writes/10 {
			t.Errorf("the follower was behind after %d of %d writes", behind, writes)
		}
	})
}
