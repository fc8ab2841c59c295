package partition

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/membership"
	"github.com/inelpandzic/imdgo/internal/membership/health"
	"github.com/inelpandzic/imdgo/internal/placement"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
	"github.com/inelpandzic/imdgo/monitor"
)

// leaderlessTimeout is how long a partition may lack a leader before its Raft group is replaced by a new one
// (its next epoch).
const leaderlessTimeout = time.Second

// A coordinator runs on the metadata leader, and updates the placement table as nodes join and leave. It
// works in rounds: each polls the members, plans changes and stores the new table.
type coordinator struct {
	*Partitions
	member          *membership.Member
	health          healthSource
	leaderlessSince map[int]time.Time // by partition: when it was first seen without a leader
	transfers       map[int]processID // by partition: the node to which it is being copied
	usage           []placement.Usage // memory usage by partition, as of the last round
	lastProgress    time.Time         // when an epoch or a leader last changed, or no partition was waiting
}

// healthSource reports the members' health; see [health.Tracker].
type healthSource interface {
	Poll(ctx context.Context, slow []transport.NodeID) *health.Table
	Table() *health.Table
}

func newCoordinator(p *Partitions, m *membership.Member) *coordinator {
	return &coordinator{Partitions: p, member: m, health: m.Health, leaderlessSince: make(map[int]time.Time),
		transfers: make(map[int]processID), lastProgress: time.Now()}
}

// checkCallable returns an error if node is not healthy and any member's health has worsened since cv was built.
// That member's partitions can be repaired only in the next round, so the current round must not wait for a
// request to time out.
func (c *coordinator) checkCallable(cv *clusterView, node processID) error {
	now := c.health.Table()
	worsened := func(r health.Row) bool { return r.Health > cv.healthTable.Row(r.ID()).Health }
	if now.Row(node.Node()).Health != health.Healthy && slices.ContainsFunc(now.Rows, worsened) {
		return fmt.Errorf("skipped request to unhealthy node %s", node)
	}
	return nil
}

// callNode sends a request to node, unless checkCallable rules that out.
func callNode[Req, Resp any](ctx context.Context, c *coordinator,
	cv *clusterView, node processID, method rpc.Method[Req, Resp], q Req) (none Resp, err error) {
	if err := c.checkCallable(cv, node); err != nil {
		return none, err
	}
	return call(ctx, c.Partitions, c.member, node, method, q)
}

const (
	// reconcileInterval is the time between rounds when nothing is changing.
	reconcileInterval = time.Second
	// busyInterval applies while a partition is being transferred, or has just lost its leader.
	busyInterval = 2 * time.Millisecond
	// stalledInterval applies once the partitions without a leader have made no progress for stallTimeout. They may
	// wait minutes for their replicas, and each round takes CPU time on every member.
	stalledInterval = 100 * time.Millisecond
	stallTimeout    = 5 * time.Second
	// demandInterval applies while a write is waiting for other groups to evict entries and free memory.
	demandInterval = 20 * time.Millisecond
	// createRetryInterval is the time between requests to create the partitions.
	createRetryInterval = 50 * time.Millisecond
)

// coordinate runs a coordinator whenever this node leads the metadata group, until ctx is done.
func (p *Partitions) coordinate(ctx context.Context, m *membership.Member) {
	var c *coordinator
	for ctx.Err() == nil {
		delay := time.Hour
		if p.All() != nil { // a cluster that lost all its state restarts without a table
			p.requestedShape.CompareAndSwap(nil, &p.cfg.Shape)
		}
		switch {
		case !m.Metadata().IsLeader():
			c = nil
			p.departures.reset()
			if t, _, err := p.table.load(); t == nil && err == nil && p.requestedShape.Load() != nil {
				p.requestCreate(ctx)
				delay = createRetryInterval
			}
		case c == nil:
			p.departures.reset() // also needed if this node leads from the start
			c = newCoordinator(p, m)
			fallthrough
		default:
			delay = c.reconcile(ctx)
		}
		select {
		case <-ctx.Done():
		case <-p.wakeup:
		case <-time.After(delay):
		}
	}
}

// reconcile runs one round over all partitions, and returns the delay until the next.
func (c *coordinator) reconcile(ctx context.Context) time.Duration {
	t, version, err := c.table.load()
	switch {
	case err != nil && t == nil:
		return reconcileInterval // no usable table; a process that can read it must coordinate
	case err != nil:
		return c.store(ctx, version, t)
	}
	if t == nil && c.requestedShape.Load() == nil {
		return time.Hour
	}
	number := c.rounds.start()
	cv := c.observe(ctx, t, nil)
	if cv == nil || len(cv.liveNodes) == 0 {
		return busyInterval
	}
	if t == nil {
		first := c.initialTable(cv.liveNodes)
		c.measureMemory(first, cv)
		cv.setLimits(first)
		return c.store(ctx, 0, first)
	}
	c.advanceClock(t, cv)
	c.plan(ctx, t, cv)
	c.rounds.finish(number, cv.describeMissing(t))
	c.departures.update(number, cv)
	rows := cv.describe(t)
	newLeaders := c.member.Health.SetPartitions(rows)
	next := &placementTable{ReplicationFactor: t.ReplicationFactor, Replicated: t.Replicated,
		Rows: slices.Clone(t.Rows)}
	adopted := c.adoptRetained(next, cv)
	advanced := c.advanceEpochs(ctx, next, cv)
	started := c.storage.isDurable() && cv.markStarted(next)
	limitsChanged := cv.setLimits(next)
	rowsChanged := adopted || advanced || started
	electing := slices.ContainsFunc(rows, func(p monitor.Partition) bool { return p.Leader == "" })
	waiting := electing || len(c.leaderlessSince) > 0
	if rowsChanged || newLeaders || !waiting {
		c.lastProgress = time.Now()
	}
	stalled := time.Since(c.lastProgress) > stallTimeout
	switch {
	case rowsChanged:
		return c.store(ctx, version, next)
	case limitsChanged: // the replicas need time to apply new limits
		return max(c.store(ctx, version, next), busyInterval)
	case newLeaders: // members consider a partition unavailable until the next poll tells them its leader
		return busyInterval
	case len(c.transfers) > 0: // under load, a learner may be caught up only for moments
		return busyInterval
	case waiting && !stalled:
		return busyInterval
	case cv.awaitsMemory(next):
		return demandInterval
	case stalled:
		return stalledInterval
	}
	return reconcileInterval
}

// maxPartitionAhead is how far, in nanoseconds, a partition's timestamps may be ahead of the cluster time.
const maxPartitionAhead = int64(time.Second)

// advanceClock advances the cluster time to that of a partition whose leader's clock has jumped ahead. Timestamps never
// decrease, so that partition would otherwise reject all writes as too late for the length of the jump.
func (c *coordinator) advanceClock(t *placementTable, cv *clusterView) {
	metadata := c.member.Metadata()
	for i, r := range t.Rows {
		leader := cv.leader(i, r.Epoch)
		if leader == "" || !metadata.ClockKnown() {
			continue
		}
		timestamp := cv.replicas[leader][i].Timestamp
		isAhead := timestamp > metadata.Clock().Now()+maxPartitionAhead
		if isAhead && timestamp <= command.MaxTime/2 { // a wrong report must not exhaust the range of time
			metadata.Clock().Correct(timestamp)
			metadata.Proposer.RequestTimestamp()
		}
	}
}

// observe collects fresh reports from the healthy members and the required slow ones. It returns nil if
// this node is not the leader.
func (c *coordinator) observe(ctx context.Context, t *placementTable, required []transport.NodeID) *clusterView {
	members := c.health.Poll(ctx, required)
	if members == nil {
		return nil
	}
	cv := newClusterView(members, nil)
	switch slow := cv.requiredSlowMembers(t); {
	case slow == nil: // no slow member is needed, or one has died while Poll waited
		return cv
	case required == nil:
		return c.observe(ctx, t, slow)
	}
	return newClusterView(members, required)
}

// store writes the next table if the current one is still at version old. It returns the delay until the next
// round, which is zero unless the write failed.
func (c *coordinator) store(ctx context.Context, old uint64, next *placementTable) time.Duration {
	if err := c.table.store(ctx, old, next); err != nil && !errors.Is(err, errTableChanged) {
		c.cfg.Log.Debug("failed to store placement table", "error", err)
		return busyInterval
	}
	return 0
}

// initialTable returns the first placement table, which spreads the partitions over the live nodes.
func (c *coordinator) initialTable(live []placement.Member) *placementTable {
	wanted := c.requestedShape.Load()
	count := MinCount
	switch all := c.All(); {
	case all != nil: // the cluster lost all its state, and the other nodes are about to join
		count = len(all)
	case wanted.Count != 0:
		count = min(max(wanted.Count, MinCount), MaxCount)
	case len(live) > maxSmallCluster:
		count = MaxCount
	}
	t := &placementTable{ReplicationFactor: min(max(wanted.ReplicationFactor, 1), MaxReplicationFactor),
		Rows: make([]row, count)}
	t.Replicated.CanGrow = true
	want := placement.Assign(make([][]processID, count), live, t.ReplicationFactor)
	spreadLeaders(want, nil)
	for i := range t.Rows {
		t.Rows[i].Row = placement.Row{Epoch: 1, Voters: want[i], Start: emptyStart(1)}
		t.Rows[i].Cluster = c.member.Metadata().Cluster()
		t.Rows[i].Limits = limits{CanGrow: true, CanGrowShare: true}
	}
	return t
}
