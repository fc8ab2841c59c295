package imdgo

import (
	"context"
	"iter"

	"github.com/inelpandzic/imdgo/monitor"
)

// Cluster returns the API with which an operator inspects and manages the whole cluster. Package
// admin serves it over HTTP.
func (c *Cache) Cluster() *Cluster { return &Cluster{c} }

// Cluster is all nodes together, as an operator sees them.
type Cluster struct{ cache *Cache }

// Members returns all members of the cluster, including those that do not answer. It does not talk
// to other nodes. The figures are the leader's, and at most 2 s old. On a node without a vote, lag
// and memory can be older: by 1 s with 20 members, and by 2 s with 30. If no leader is known,
// Members returns this node's own view. Before the node belongs to a cluster, the result is empty.
func (c *Cluster) Members() []monitor.Member {
	return c.cache.status.Members()
}

// Recover is for a cluster that has lost its majority. It makes this node continue without the
// unreachable voters. The node begins another cluster with its own data, and leads it. Recover
// returns when this node takes writes again.
//
// Usually Recover is not necessary: start the missing nodes, and the cluster heals by itself. Call
// Recover if their machines are gone for good.
//
// Recover can also prevent a loss of data. If more than half of the voters have crashed without
// data directories, their restart empties the cache. To prevent that, call Recover before you
// restart them.
//
// Recover returns ErrInvalid, and changes nothing, in two cases: the cluster still has a majority,
// or a reachable node has newer data. The error names that node: call Recover there. Call Recover
// on one node only. [Stats] says whether the majority is lost. [Cluster.Members] shows which nodes
// are missing. With a data directory, Recover also works after a restart.
//
// The other nodes that answer join the new cluster, and receive this node's replicated maps. The
// missing nodes do the same when they return. Their own data is lost. If the missing nodes were
// only cut off, and have kept running as a majority, you now have two clusters. Both log an error,
// and stay apart. To repair that, call [Cache.Leave] on every node of one cluster, and restart
// those nodes.
//
// The cluster keeps all writes that this node has stored. Acknowledged writes that had not reached
// this node are lost. A partition survives if a node that answers has a copy. The other partitions
// begin again without entries. Tokens of the former cluster are not valid any more, see [Bookmark].
func (c *Cluster) Recover(ctx context.Context) (err error) {
	return c.cache.manager.Recover(ctx)
}

// Events yields the events whose Number is greater than after, in the order in which they arrived
// at this node. Then it waits for new events until ctx ends, or the cache closes. If ctx has
// already ended, Events yields the stored events and does not wait. Pass 0 for all events.
//
// A node keeps the last thousand events of the cluster, also those of nodes that have died. An
// event of another node arrives within about two seconds. The events are only in memory: a restart
// of all nodes deletes them. If a loop is more than a thousand events behind, it misses the oldest
// events, and sees a gap in the numbers.
func (c *Cluster) Events(ctx context.Context, after uint64) iter.Seq[monitor.Event] {
	return c.cache.status.Events(ctx, after)
}

// Maps returns all maps, sorted by their names. It does not talk to other nodes. The figures of
// other nodes are at most 2 s old. A map exists from its first write on.
func (c *Cluster) Maps() []monitor.Map {
	return c.cache.status.Maps()
}

// Configure changes the options of a map on all nodes: [TTL], [MaxEntries], [MaxBytes] or
// [EvictionPolicy]. The other options stay. These changes are overwritten if a process later opens
// the map with different options and writes to it. To remove a limit, pass MaxEntries(math.MaxInt)
// or MaxBytes(math.MaxInt64).
//
// If there is no such map, the error is ErrNotFound. If an option is a [Consistency], a
// [MaxStaleness], a [MaxIdle] or a [RefreshAfter], the error is ErrInvalid: pass these options to
// [OpenMap].
func (c *Cluster) Configure(ctx context.Context, name string, opts ...MapOption) (err error) {
	return c.cache.manager.Configure(ctx, name, mapOptions(opts))
}

// Drop removes the map with this name and its options from all nodes, and frees its memory.
// Dropping a missing map is not an error. A later write through an open [Map] creates the map
// again, with the options of that Map.
func (c *Cluster) Drop(ctx context.Context, name string) (err error) {
	return c.cache.manager.Drop(ctx, name)
}

// Metrics returns all figures of this node. It takes locks for a moment only.
func (c *Cluster) Metrics() []monitor.Metric {
	return c.cache.status.Metrics()
}

// Partitions returns the partitions of the partitioned maps. It does not talk to other nodes. The
// figures are the leader's, and at most 2 s old. Without a leader, they are older. The result is
// empty until a node has used a partitioned map. To compare the copies, see [Cluster.Verify].
func (c *Cluster) Partitions() []monitor.Partition {
	return c.cache.status.Partitions()
}

// Problems returns everything that is wrong with the cluster: first the severe problems, then the
// warnings, and last the losses of the past hour, which are also warnings. It does not talk to other
// nodes. The result is empty if nothing is wrong. Problems of other nodes are at most 2 s old.
func (c *Cluster) Problems() []monitor.Problem {
	return c.cache.status.Problems()
}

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
	return c.cache.manager.TransferLeadership(ctx, to)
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
	return c.cache.manager.Drain(ctx, member)
}

// Remove removes a member whose process has ended for good. Identify the member by its NodeID, its
// name in the console, its address, or its host. If you do not call Remove, the cluster removes the
// member after the time that [WithDeadMemberTimeout] sets. If the node comes back, it joins again.
//
// Remove needs a majority of the voters: without one, see [Cluster.Recover]. It returns ErrInvalid
// if there is no such member, or if the member answers.
func (c *Cluster) Remove(ctx context.Context, member string) error {
	return c.cache.manager.Remove(ctx, member)
}

// Verify compares the entries of all nodes that answer. All nodes hash their entries at the same
// position in the log, so Verify also works while clients write. Each node takes about 0.2 µs per
// entry, and writes wait for that time.
//
// If all copies are equal, Verify returns a description of each copy and a nil error. If two copies
// differ, the error is ErrDiverged: imdgo or the memory of a machine has a fault. Stop the node
// that differs from the others, delete its data directory, start the node again, and report the
// fault. If a node does not report its hash in time, the error is ErrTimeout.
func (c *Cluster) Verify(ctx context.Context) (replicas []monitor.ReplicaHash, err error) {
	return c.cache.manager.Verify(ctx)
}
