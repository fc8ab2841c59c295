package partition

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo/internal/membership/health"
	"github.com/inelpandzic/imdgo/internal/testutil/rpctest"
	"github.com/inelpandzic/imdgo/internal/testutil/transcript"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
	"github.com/inelpandzic/imdgo/monitor"
)

// TestTranscripts runs a coordinator against real replicas of one partition. The test fakes the health
// table, and delivers the placement table to the nodes.
func TestTranscripts(t *testing.T) {
	transcript.Run(t, func(t *testing.T) func(string, []string) []string { return newTestCluster(t).do })
}

// Both replicas are lost after being unresponsive for a long time, and the coordinator runs again before
// the new ones have elected a leader. It must neither count the earlier outage against them nor stop
// polling.
func TestRestartedPartitionGetsTimeToElect(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t)
		c.do("start", []string{"a", "b", "c", "d"})
		c.do("place", []string{"a", "b"})
		c.do("suspect", []string{"a", "b"})
		time.Sleep(2 * leaderlessTimeout)
		c.health["a"], c.health["b"] = health.Dead, health.Dead
		c.leader.reconcile(t.Context())
		table, _, _ := c.metadata.owner.table.load()
		restarted := table.Rows[0]
		if len(restarted.Voters) != 2 || restarted.LossCount != 1 {
			t.Fatalf("the partition did not restart: %+v", restarted)
		}

		c.nodes["c"].transitionStart.Store(time.Now().UnixNano())
		c.nodes["d"].transitionStart.Store(time.Now().UnixNano())
		if _, counting := c.leader.leaderlessSince[0]; counting {
			t.Error("the new epoch inherited the election timer of the old one")
		}
		for range 3 { // the first rounds store limits and publish the lost leader
			c.leader.reconcile(t.Context())
		}
		if delay := c.leader.reconcile(t.Context()); delay > busyInterval {
			t.Errorf("while the replicas start, the next poll is in %v, want at most busyInterval", delay)
		}
	})
}

// Both replicas are unresponsive, but may return. The coordinator polls less often while it can only wait, and
// quickly again once the partition has a new epoch.
func TestCoordinatorSlowsDownWithoutProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t)
		expectDelay := func(when string, want time.Duration) {
			t.Helper()
			for range 3 { // the first rounds may store the table
				c.leader.reconcile(t.Context())
			}
			if got := c.leader.reconcile(t.Context()); got != want {
				t.Errorf("%s, the next poll is in %v, want %v", when, got, want)
			}
		}
		c.do("start", []string{"a", "b", "c", "d"})
		c.do("place", []string{"a", "b"})
		time.Sleep(2 * stallTimeout)
		expectDelay("in an idle cluster", reconcileInterval)

		c.do("suspect", []string{"a", "b"})
		expectDelay("right after the failure", busyInterval)
		time.Sleep(2 * stallTimeout)
		expectDelay("long after the failure", stalledInterval)

		c.health["a"], c.health["b"] = health.Dead, health.Dead
		expectDelay("in the new epoch", busyInterval)
	})
}

// Partition 1 has long waited for its only replica. Partition 0 then needs a new epoch, and one of its live voters
// misses the first request. Without that voter, it would continue with a single replica.
func TestEachPartitionAwaitsItsLiveVoters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t)
		c.do("start", []string{"a", "b", "c"})
		c.do("place", []string{"a", "b"})
		c.do("suspect", []string{"c"})
		placed, _, _ := c.metadata.owner.table.load()
		first := placed.Rows[0]
		table := &placementTable{Rows: []row{first, {Row: firstRow(c.nodes["c"])}}}
		c.leader.leaderlessSince[1] = time.Now().Add(-time.Minute)

		c.turnsSlow = "b"
		cv := c.leader.observe(t.Context(), placed, nil)
		cv.needNewEpoch = []int{1, 0}
		cv.wantNodes = [][]processID{first.Voters, first.Voters}
		c.leader.advanceEpochs(t.Context(), table, cv)
		if r := table.Rows[0]; r.Epoch != first.Epoch {
			t.Fatalf("the partition continues on %v, without waiting for b", r.Voters)
		}

		time.Sleep(2 * leaderlessTimeout)
		c.leader.advanceEpochs(t.Context(), table, cv)
		if table.Rows[0].Epoch == first.Epoch {
			t.Error("the partition still waits for b after its own timeout")
		}
	})
}

func newTestCluster(t *testing.T) *testCluster {
	c := &testCluster{t: t, nodes: make(map[string]*process), health: make(map[string]health.Health)}
	c.metadata = start(t, &c.net, "metadata:1", "")
	go c.metadata.owner.cfg.Metadata.Run(t.Context())
	c.elect()
	return c
}

// testCluster is a cluster of nodes with one-letter names. Its metadata leader holds no replicas.
type testCluster struct {
	t                *testing.T
	net              rpctest.Net
	metadata         *process
	leader           *coordinator
	nodes            map[string]*process
	health           map[string]health.Health
	leaving, badLink string // the node that is leaving, and the one with a bad link
	turnsSlow        string // the node that turns slow right after the next poll
	written          int    // number of keys written so far
	delivered        uint64 // the last delivered epoch

	mu      sync.Mutex // guards effects
	effects []string
}

func (c *testCluster) record(format string, args ...any) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if text := fmt.Sprintf(format, args...); !slices.Contains(c.effects, text) { // the coordinator repeats requests
		c.effects = append(c.effects, text)
	}
}

func (c *testCluster) elect() {
	c.leader = newCoordinator(c.metadata.owner, c.metadata.member)
	c.leader.health = c
}

func (c *testCluster) Poll(_ context.Context, slow []transport.NodeID) *health.Table {
	for _, id := range slow {
		c.record("the leader waits for the report of %.1s", id)
	}
	t := c.Table()
	c.health[c.turnsSlow], c.turnsSlow = health.Slow, ""
	return t
}

func (c *testCluster) Table() *health.Table {
	t := new(health.Table)
	for _, name := range slices.Sorted(maps.Keys(c.nodes)) {
		n := c.nodes[name]
		row := health.Row{Health: c.health[name], BadLink: name == c.badLink, Fresh: true,
			Report: &health.Report{Partitions: n.owner.ReplicaStats()}}
		row.NodeID, row.Role = string(n.id().Node()), monitor.RoleFollower
		row.Report.Partitions.Leaving = name == c.leaving
		t.Rows = append(t.Rows, row)
	}
	return t
}

func (c *testCluster) do(verb string, args []string) []string {
	c.effects = nil
	switch state := slices.Index([]string{"healthy", "slow", "suspect", "dead"}, verb); {
	case state >= 0:
		for _, name := range args {
			c.health[name] = health.Health(state)
		}
	case verb == "start":
		for _, name := range args {
			c.start(name)
		}
		return nil
	case verb == "place":
		first := row{Row: firstRow(), Limits: limits{Entries: 1 << 18, MaxLogEntry: 1 << 16}}
		for _, name := range args {
			first.Voters = append(first.Voters, c.nodes[name].id())
		}
		table := &placementTable{ReplicationFactor: len(args), Rows: []row{first}}
		if err := c.metadata.owner.table.store(c.t.Context(), 0, table); err != nil {
			c.t.Fatal(err)
		}
	case verb == "write":
		c.written++
		t, _, _ := c.metadata.owner.table.load()
		c.nodes[string(t.Rows[0].Voters[0][:1])].set(fmt.Sprint(c.written))
		time.Sleep(10 * time.Millisecond)
		for _, v := range t.Rows[0].Voters {
			c.record("entries on %.1s: %d", v, c.nodes[string(v[:1])].State.Account().Entries)
		}
		return c.effects
	case verb == "slow-after-poll":
		c.turnsSlow = args[0]
		return nil
	case verb == "leave":
		c.leaving = args[0]
	case verb == "bad-link":
		c.badLink = args[0]
	case verb == "seal": // by a coordinator that dies right afterwards
		c.nodes[args[0]].onSeal(c.delivered)
		c.elect()
	default:
		c.t.Fatalf("unknown command %q", verb)
	}
	for range 30 {
		c.deliver()
		time.Sleep(20 * time.Millisecond)
		c.leader.reconcile(c.t.Context())
	}
	return c.effects
}

func (c *testCluster) start(name string) {
	n := start(c.t, &c.net, name+":1", "")
	c.nodes[name] = n
	n.node.Handle(0, rpc.KindPartition, func(in *rpc.Incoming, mayBlock bool) bool {
		if !mayBlock {
			return false
		}
		time.Sleep(time.Duration(name[0]) * time.Microsecond) // make the order of arrival deterministic
		number, payload := rpc.SplitMethod(in.Body)
		c.record("-> %s: %s", name, c.describe(number, payload))
		server{n.owner, n.member, in.ID()}.respond(c.t.Context(), in)
		return true
	})
}

// describe formats a coordinator's request.
func (c *testCluster) describe(number uint8, payload []byte) string {
	switch number {
	case uint8(methodSeal):
		q := decodeRequest(c.t, methodSeal, payload)
		return fmt.Sprintf("seal epoch %d", q.Replicas[0].Epoch)
	case uint8(methodReceive):
		return fmt.Sprintf("receive epoch %d as a non-voter", decodeRequest(c.t, methodReceive, payload).Epoch)
	case uint8(methodTransfer):
		q := decodeRequest(c.t, methodTransfer, payload)
		return fmt.Sprintf("transfer epoch %d to [%.1s]", q.Epoch, q.Node)
	case uint8(methodAbandon):
		q := decodeRequest(c.t, methodAbandon, payload)
		return fmt.Sprintf("abandon transfer of epoch %d to [%.1s]", q.Epoch, q.Node)
	}
	return fmt.Sprintf("method %d", number)
}

func decodeRequest[Req, Resp any](t *testing.T, _ rpc.Method[Req, Resp], payload []byte) (q Req) {
	if err := rpc.Decode(payload, maxMessageSize, &q); err != nil {
		t.Error(err)
	}
	return q
}

// deliver delivers the row to the responsive nodes. The first voter campaigns immediately, so it comes
// last.
func (c *testCluster) deliver() {
	t, _, _ := c.metadata.owner.table.load()
	c.metadata.owner.changeMemory(func(m *budgetInputs) { m.hasPartitions, m.replicated = true, t.Replicated })
	r := &t.Rows[0]
	if r.Epoch != c.delivered {
		c.delivered = r.Epoch
		c.record("table: epoch %d on %.1s%s", r.Epoch, r.Voters,
			map[bool]string{true: ", empty"}[r.startsEmpty()])
	}
	for _, campaigns := range []bool{false, true} {
		for name, n := range c.nodes {
			if c.health[name] < health.Suspect && campaigns == (n.id() == r.Voters[0]) {
				n.applyRow(c.t.Context(), n.member, r)
			}
		}
	}
}
