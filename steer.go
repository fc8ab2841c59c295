package imdgo

import (
	"context"

	"github.com/inelpandzic/imdgo/forward"
	"github.com/inelpandzic/imdgo/internal/membership"
)

// TransferLeadership makes another node the leader. Identify the new leader by its NodeID, its name
// in the console, its address, or its host. If to is empty, the leader chooses the voter that has
// the most complete log. TransferLeadership returns when this node knows the new leader. Until
// then, writes wait for some milliseconds.
//
// The leader first waits until the target has caught up, and writes continue meanwhile. It attempts
// one transfer per voter and term; an attempt that fails pauses writes for at most four seconds.
//
// It returns ErrInvalid if the target is not a voter or an attempt has already failed in this term,
// and ErrTimeout if no target responds and catches up in time.
func (c *Cluster) TransferLeadership(ctx context.Context, to string) error {
	return c.steer(ctx, "transferring the leadership", to, (*membership.Steering).TransferLeadership)
}

// Drain takes a member out of service before its process ends. Identify the member by its NodeID,
// its name in the console, its address, or its host. The value must match only one member. The node
// hands over the leadership, and its copies of partitions. As soon as the drain begins,
// [Cache.WaitReady] and [Cache.Readable] fail on that node, so a load balancer sends no more requests.
// The application on that node can use the cache until Close. If the process still runs after 15
// minutes, the node returns to service by itself.
//
// The cluster drains one node at a time. If another node is draining or already drained, Drain
// waits until its process has ended. So a script can drain and end one process after the other.
// Drain also waits until at least one other node can serve requests.
//
// Drain returns when the node has handed over everything. It returns ErrInvalid if there is no such
// member, or if all other members are unreachable. It returns ErrTimeout if ctx ends first. If the
// drain of another node has blocked the call, the error names that node. The drain may continue
// after ErrTimeout, and you can call Drain again.
func (c *Cluster) Drain(ctx context.Context, member string) error {
	return c.steer(ctx, "draining "+member, member, (*membership.Steering).Drain)
}

// Remove removes a member whose process has ended for good. Identify the member by its NodeID, its
// name in the console, its address, or its host. If you do not call Remove, the cluster removes the
// member after the time that [WithDeadMemberTimeout] sets. If the node comes back, it joins again.
//
// Remove needs a majority of the voters: without one, see [Cluster.Recover]. It returns ErrInvalid
// if there is no such member, or if the member answers.
func (c *Cluster) Remove(ctx context.Context, member string) error {
	return c.steer(ctx, "removing "+member, member, (*membership.Steering).Remove)
}

func (c *Cluster) steer(ctx context.Context, what, member string,
	do func(m *membership.Steering, ctx context.Context, member string) error) (err error) {
	defer forward.Catch(c.cache.fail, &err)
	return wrap(what, "", c.cache.node.Steer(ctx, func(m *membership.Steering, ctx context.Context) error {
		return do(m, ctx, member)
	}))
}
