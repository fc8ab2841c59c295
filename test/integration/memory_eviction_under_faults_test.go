package integration

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// pressure writes far more than the memory budget to a cluster and checks every node's budget every 2 ms.
// Each writer uses its own keys, and each value contains the sequence number of its write.
type pressure struct {
	*testing.T
	*imdgotest.Cluster
	maxValueSize int
	interval     time.Duration // between a writer's writes
	unused       atomic.Int64  // bytes of each node's budget that must stay free

	watching sync.WaitGroup
	writing  sync.WaitGroup
	cancel   context.CancelFunc
	running  context.Context
	samples  int

	mu        sync.Mutex        // guards the fields below
	acked     map[string]uint64 // by key, the newest acknowledged write
	unknown   map[string]uint64 // by key, the newest write of unknown outcome
	writes    int
	violation string // describes the first budget violation
}

func newPressure(t *testing.T, c *imdgotest.Cluster) *pressure {
	p := &pressure{
		T:            t,
		Cluster:      c,
		maxValueSize: 2000,
		interval:     time.Millisecond,
		acked:        map[string]uint64{},
		unknown:      map[string]uint64{},
	}
	p.running, p.cancel = context.WithCancel(ctx)
	p.watching.Go(func() {
		for p.running.Err() == nil {
			p.sample()
			time.Sleep(2 * time.Millisecond)
		}
	})
	t.Cleanup(p.stop)
	return p
}

// sample checks the budget of every node.
func (p *pressure) sample() {
	p.samples++
	for _, n := range p.Nodes() {
		s := n.Cache.Stats()
		if s.UsedBytes > s.BudgetBytes-p.unused.Load() {
			p.mu.Lock()
			if p.violation == "" {
				p.violation = fmt.Sprintf("%s takes %d bytes, %d of them for the log, and its budget is %d: %+v",
					n.Name, s.UsedBytes, s.LogBytes, s.BudgetBytes, s)
			}
			p.mu.Unlock()
		}
	}
}

// startWriters starts a writer for each running node. The writers survive node restarts.
func (p *pressure) startWriters(keys int) {
	for i, n := range p.Nodes() {
		name := n.Name
		p.writing.Go(func() {
			random := rand.New(rand.NewPCG(uint64(i), 0))
			for number := uint64(1); p.running.Err() == nil; number++ {
				p.writeOnce(name, random, number, keys)
				time.Sleep(p.interval)
			}
		})
	}
}

func (p *pressure) writeOnce(name string, random *rand.Rand, number uint64, keys int) {
	m, err := imdgo.OpenMap[string, []byte](p.Node(name).Cache, "pressed")
	if err != nil {
		return // the node is closed
	}
	values := make(map[string][]byte)
	for range 1 + random.IntN(30) {
		value := binary.BigEndian.AppendUint64(nil, number)
		values[fmt.Sprint(name, "/", random.IntN(keys))] = append(value, make([]byte, random.IntN(p.maxValueSize))...)
	}
	short, cancel := context.WithTimeout(p.running, 2*time.Second)
	defer cancel()
	err = m.SetMany(short, values, imdgo.TTL(time.Hour))
	p.mu.Lock()
	defer p.mu.Unlock()
	for key := range values {
		switch {
		case err == nil:
			p.acked[key] = number
			p.writes++
		case errors.Is(err, imdgo.ErrUnknownOutcome), errors.Is(err, imdgo.ErrClosed):
			p.unknown[key] = number
		}
	}
}

// stop stops the writers and the sampler.
func (p *pressure) stop() {
	p.cancel()
	p.writing.Wait()
	p.watching.Wait()
	if p.violation != "" {
		p.Error(p.violation)
		p.violation = ""
	}
}

// check stops the writers and compares the replicas. Every acknowledged write must be present unless it was
// evicted or overwritten.
func (p *pressure) check() {
	p.Helper()
	p.stop()
	p.Heal()
	p.WaitReady()
	ok(p.T, p.Converged(ctx))
	checkBudgets(p.T, p.Cluster)
	m := mapOn[[]byte](p.T, p.Cluster, p.Nodes()[0].Name, "pressed")
	present := 0
	for key, acked := range p.acked {
		value, found := m.Get(key)
		if !found {
			continue
		}
		present++
		if got := binary.BigEndian.Uint64(value); got < acked || got > max(acked, p.unknown[key]) {
			p.Errorf("%s has the value of write %d, want write %d, or up to write %d of unknown outcome", key, got,
				acked, p.unknown[key])
		}
	}
	s := p.Leader().Cache.Stats()
	if present == 0 || s.Evictions == 0 {
		p.Errorf("%d of %d keys are present after %d evictions", present, len(p.acked), s.Evictions)
	}
	p.Logf("%d entries acknowledged, %d of %d keys present, %d samples, %+v", p.writes, present, len(p.acked),
		p.samples, s)
}

// The leader is restarted, isolated and stopped during evictions. With IMDGO_SOAK set, the test lasts for a
// million evictions.
func TestEvictionsDuringLeaderChanges(t *testing.T) {
	longUnlessRace(t)
	t.Parallel()
	evictions := testtier.Pick(8000, 20_000)
	if testtier.IsSoak() {
		evictions = 1_000_000
	}
	synctest.Test(t, func(t *testing.T) {
		random := rand.New(rand.NewPCG(1, 0))
		p := newPressure(t, slowCluster(t, 3, random, imdgotest.WithCacheOptions(imdgo.WithMemoryBytes(4<<20))))
		p.startWriters(1000)
		var total atomic.Uint64
		count := func(n *imdgotest.Node) { total.Add(n.Cache.Stats().Evictions) }
		for round := 0; total.Load() < uint64(evictions); round++ {
			time.Sleep(2 * time.Second)
			leader := p.Leader()
			count(leader)
			switch name := leader.Name; round % 3 {
			case 0:
				p.Restart(name)
			case 1:
				p.Isolate(name)
				time.Sleep(5 * time.Second)
				p.Heal()
			case 2:
				p.Stop(name)
				p.Start(name)
			}
			p.WaitReady()
		}
		p.check()
	})
}

// waitFull waits for 1000 evictions.
func (p *pressure) waitFull() {
	p.Helper()
	imdgotest.Eventually(p.T, time.Minute, func() error {
		if n := p.Leader().Cache.Stats().Evictions; n < 1000 {
			return fmt.Errorf("%d evictions", n)
		}
		return nil
	})
}

// waitBudgetNode waits until the named node's budget applies to all nodes.
func (p *pressure) waitBudgetNode(name string, timeout time.Duration) {
	p.Helper()
	id := p.Node(name).Cache.Stats().NodeID
	imdgotest.Eventually(p.T, timeout, func() error {
		for _, n := range p.Nodes() {
			if s := n.Cache.Stats(); s.BudgetNodeID != id {
				return fmt.Errorf("%s uses the budget of %s, want that of %s (%s)", n.Name, s.BudgetNodeID, name, id)
			}
		}
		return nil
	})
}

// A larger node joins during evictions, then a smaller one, whose budget applies to all nodes.
func TestNodesJoinDuringEvictions(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := newPressure(t, imdgotest.NewCluster(t, 3, imdgotest.WithCacheOptions(imdgo.WithMemoryBytes(16<<20))))
		p.interval = 5 * time.Millisecond
		p.startWriters(8000)
		p.waitFull()
		p.Start("n4", imdgo.WithMemoryBytes(32<<20))
		p.WaitReady()
		p.Restart("n2")
		p.WaitReady()
		small := p.Start("n5", imdgo.WithMemoryBytes(6<<20))
		ok(t, small.Cache.WaitReady(ctx))
		p.waitBudgetNode("n5", time.Second)
		time.Sleep(3 * time.Second)
		// The leader may be n4, whose own shares for the log and decoded values are larger.
		if s := p.Leader().Cache.Stats(); s.BudgetBytes > 13<<20 {
			t.Errorf("with a node of 6 MiB the leader has a budget of %d bytes", s.BudgetBytes)
		}
		p.Restart(p.Leader().Name)
		p.WaitReady()
		p.waitBudgetNode("n5", time.Second)
		// The small node restarts with a larger budget. Its old budget applies until then.
		before := p.Leader().Cache.Stats().Entries
		p.Kill("n5")
		larger := p.Start("n5", imdgo.WithMemoryBytes(16<<20))
		ok(t, larger.Cache.WaitReady(ctx))
		eventually(t, "the budget is 16 MiB again", func() bool {
			return p.Node("n1").Cache.Stats().BudgetBytes == 16<<20
		})
		eventually(t, "the cache uses the budget", func() bool { return p.Leader().Cache.Stats().Entries > before*3/2 })
		p.check()
	})
}

// Two smaller nodes join at the same time. The smallest dies while the cluster is evicting entries to fit
// it, so its budget applies for only a few seconds.
func TestSmallNodeDiesWhileItJoins(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := newPressure(t, slowCluster(t, 3, rand.New(rand.NewPCG(1, 0)),
			imdgotest.WithCacheOptions(imdgo.WithMemoryBytes(16<<20))))
		p.interval = 5 * time.Millisecond
		p.startWriters(8000)
		p.waitFull()
		p.Start("n4", imdgo.WithMemoryBytes(9<<20))
		p.Start("n5", imdgo.WithMemoryBytes(4<<20))
		leader := p.Leader()
		for leader.Cache.Stats().BudgetBytes > 8<<20 { // it falls from 16 to 4 MiB
			time.Sleep(time.Millisecond)
		}
		p.Kill("n5")
		ok(t, p.Node("n4").Cache.WaitReady(ctx))
		p.waitBudgetNode("n4", 15*time.Second)
		time.Sleep(2 * time.Second)
		p.Start("n5", imdgo.WithMemoryBytes(7<<20))
		time.Sleep(20 * time.Millisecond) // the leader restarts while it evicts entries for the new node
		p.Restart(p.Leader().Name)
		p.WaitReady()
		p.waitBudgetNode("n5", time.Second)
		p.check()
	})
}

// The nodes use data directories, so they stay members when they restart with another limit.
func TestRollingRestartChangesMemoryLimit(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := newPressure(t, imdgotest.NewCluster(t, 3, imdgotest.WithDataDirs(t.TempDir()),
			imdgotest.WithCacheOptions(imdgo.WithMemoryBytes(8<<20))))
		p.interval = 50 * time.Millisecond
		p.startWriters(6000)
		p.waitFull()
		for i, limit := range []int64{4 << 20, 16 << 20} {
			for _, name := range []string{"n1", "n2", "n3"} {
				time.Sleep(time.Second)
				p.Stop(name)
				p.Start(name, imdgo.WithMemoryBytes(limit))
				p.WaitReady()
				if i == 0 {
					p.waitBudgetNode("n1", 6*time.Second)
				}
			}
			eventually(t, "all nodes have the new limit", func() bool {
				for _, n := range p.Nodes() {
					if n.Cache.Stats().BudgetBytes != limit {
						return false
					}
				}
				return true
			})
		}
		p.check()
	})
}

// The latest options of a map apply. The map shrinks during writes.
func TestRollingRestartLowersMaxEntries(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		open := func(name string, limit int) *imdgo.Map[int, string] {
			m, err := imdgo.OpenMap[int, string](c.Node(name).Cache, "limited", imdgo.MaxEntries(limit))
			ok(t, err)
			return m
		}
		m := open("n1", 20_000)
		for i := range 20 {
			many := make(map[int]string)
			for j := range 1000 {
				many[i*1000+j] = "v"
			}
			ok(t, m.SetMany(ctx, many))
		}
		for _, name := range []string{"n1", "n2", "n3"} {
			c.Restart(name)
			c.WaitReady()
			lower := open(name, 500)
			before := lower.Len()
			for i := range 5 { // the writes do not wait until the map has shrunk
				ok(t, lower.Set(ctx, -i, "new"))
			}
			if name == "n1" && (before != 20_000 || lower.Len() > before) {
				t.Errorf("%d entries before the new limit, and %d right after it", before, lower.Len())
			}
			eventually(t, "the map has 500 entries", func() bool { return lower.Len() == 500 })
			if _, found := lower.Get(0); !found {
				t.Error("the newest entry was evicted")
			}
		}
	})
}
