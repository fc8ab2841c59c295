package partition

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/inelpandzic/imdgo/internal/membership"
	"github.com/inelpandzic/imdgo/internal/membership/health"
	"github.com/inelpandzic/imdgo/internal/placement"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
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
}

// healthSource reports the members' health; see [health.Tracker].
type healthSource interface {
	Poll(ctx context.Context, slow []transport.NodeID) *health.Table
	Table() *health.Table
}

func newCoordinator(p *Partitions, m *membership.Member) *coordinator {
	return &coordinator{Partitions: p, member: m, health: m.Health, leaderlessSince: make(map[int]time.Time),
		transfers: make(map[int]processID)}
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
