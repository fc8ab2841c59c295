package partition

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/inelpandzic/imdgo/internal/membership/health"
	"github.com/inelpandzic/imdgo/internal/placement"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/monitor"
)

// clusterView holds what the coordinator observes and decides in one round. Nodes are identified by their
// [processID]. An epoch is one Raft group for a partition, with a fixed set of voters.
type clusterView struct {
	healthTable  *health.Table
	liveNodes    []placement.Member             // healthy nodes, plus the slow ones that requiredSlowMembers returns
	slowNodes    []processID                    // nodes that the health table marks as slow
	badLinkNodes []processID                    // nodes that should not lead, because a peer cannot reach them
	replicas     map[processID][]health.Replica // the replicas of each live node
	shares       map[processID]shares           // the memory budget of each live node
	leavingNodes []processID                    // live nodes that are shutting down
	wantNodes    [][]processID                  // by partition: the nodes that should hold it
	needNewEpoch []int                          // the partitions that need a new epoch

	memory          *placement.Memory    // allocates memory for all cache entries
	pinnedMemory    *placement.Memory    // allocates memory for pinned (non-evictable) cache entries
	pinnedCapacity  map[processID]int64  // each node's capacity for pinned entries
	usage           []placement.Usage    // by partition
	pinnedUsage     []placement.Usage    // by partition, for pinned entries only
	replicated      placement.Replicated // memory usage of the replicated maps
	evicting        []bool               // by partition: whether it evicted recently
	voters          [][]processID        // by partition
	replicasThatFit []int                // by partition: how many replicas fit into memory
}

// newClusterView builds a view from the health table. Slow members count as live only if required lists
// their node IDs.
func newClusterView(members *health.Table, required []transport.NodeID) *clusterView {
	cv := &clusterView{healthTable: members, replicas: make(map[processID][]health.Replica),
		shares: make(map[processID]shares)}
	for _, row := range members.Rows {
		if row.Health > health.Slow || row.Report == nil || row.Report.Partitions.Process == 0 {
			continue
		}
		h := &row.Report.Partitions
		id := placement.NewProcessID(row.ID(), h.Process)
		if row.Health == health.Slow {
			cv.slowNodes = append(cv.slowNodes, id)
			if !slices.Contains(required, row.ID()) {
				continue
			}
		}
		cv.liveNodes = append(cv.liveNodes, placement.Member{ID: id, Zone: row.Zone})
		if h.Leaving {
			cv.leavingNodes = append(cv.leavingNodes, id)
		}
		if row.BadLink {
			cv.badLinkNodes = append(cv.badLinkNodes, id)
		}
		if row.Fresh {
			cv.replicas[id] = h.Replicas
			cv.shares[id] = sharesOf(h)
		}
	}
	return cv
}

// requiredSlowMembers returns the node IDs of the slow members that the coordinator must wait for. t may be nil.
//
// If a partition can do without its replica on a slow node, the coordinator drops that replica immediately,
// as if the node had died. That takes priority, so the coordinator waits for no slow member while such a
// change is pending. Afterwards, it waits for the slow nodes that still hold replicas. Their partitions would
// lose writes without them, so they must be transferred instead.
func (cv *clusterView) requiredSlowMembers(t *placementTable) (servers []transport.NodeID) {
	t = cmp.Or(t, new(placementTable))
	urgent := false
	for i, r := range t.Rows {
		others := slices.DeleteFunc(slices.Clone(r.Voters), func(v processID) bool {
			return i >= len(cv.replicas[v]) || (cv.replicas[v][i].Epoch == r.Epoch && !cv.replicas[v][i].Present)
		})
		urgent = urgent || (len(others) < len(r.Voters) && placement.Survives(r.Voters, others))
	}
	for _, node := range cv.slowNodes {
		replicas := cv.healthTable.Row(node.Node()).Report.Partitions.Replicas
		holds := slices.ContainsFunc(t.Rows, func(r row) bool { return r.isVoter(node) }) ||
			slices.ContainsFunc(replicas, func(c health.Replica) bool { return c.Retained })
		if (holds && !urgent) || len(cv.leavingNodes) == len(cv.liveNodes) {
			servers = append(servers, node.Node())
		}
	}
	return servers
}

// avoidBadLinks changes cv.wantNodes for partitions whose leader is slow. If a partition is about to move to
// a node with a bad network link, it picks another node, because the leader might be unable to transfer the
// partition over that link.
func (cv *clusterView) avoidBadLinks(t *placementTable) {
	for i, r := range t.Rows {
		isCutOff := func(n processID) bool { return slices.Contains(cv.badLinkNodes, n) && !r.isVoter(n) }
		for _, m := range cv.eligibleNodes() {
			at := slices.IndexFunc(cv.wantNodes[i], isCutOff)
			if at >= 0 && slices.Contains(cv.slowNodes, cv.leader(i, r.Epoch)) &&
				!slices.Contains(slices.Concat(cv.badLinkNodes, cv.wantNodes[i]), m.ID) {
				cv.wantNodes[i][at] = m.ID
			}
		}
	}
}

// eligibleNodes returns the nodes that should hold replicas: the live nodes that are neither slow nor leaving.
// If there are none, it includes slow nodes, and then leaving ones.
func (cv *clusterView) eligibleNodes() []placement.Member {
	for _, out := range [][]processID{slices.Concat(cv.leavingNodes, cv.slowNodes), cv.leavingNodes} {
		isOut := func(m placement.Member) bool { return slices.Contains(out, m.ID) }
		if staying := slices.DeleteFunc(slices.Clone(cv.liveNodes), isOut); len(staying) > 0 {
			return staying
		}
	}
	return cv.liveNodes
}

// isGone reports whether a process exited and lost its replicas, or its node was removed from the cluster.
func (cv *clusterView) isGone(process processID) bool {
	row := cv.healthTable.Row(process.Node())
	number := cmp.Or(row.Report, new(health.Report)).Partitions.Process
	exitedWithoutFiles := row.Health == health.Dead && row.Exited && !process.IsDurable()
	isReplaced := number != 0 && placement.NewProcessID(process.Node(), number) != process
	return !row.IsMember() || exitedWithoutFiles || isReplaced
}

// mayBeGone reports whether a process without files counts as dead. Unless it is gone, it has only been silent, and may
// be cut off with all its replicas.
func (cv *clusterView) mayBeGone(process processID) bool {
	return cv.healthTable.Row(process.Node()).Health == health.Dead && !process.IsDurable()
}

func (cv *clusterView) isLive(node processID) bool {
	return slices.ContainsFunc(cv.liveNodes, func(m placement.Member) bool { return m.ID == node })
}

// leader returns the node that leads an epoch of a partition, or "".
func (cv *clusterView) leader(partition int, epoch uint64) processID {
	for node, replicas := range cv.replicas {
		if partition < len(replicas) && replicas[partition].IsLeader && replicas[partition].Epoch == epoch {
			return node
		}
	}
	return ""
}

// describeMissing describes the first partition that lacks a replica or a leader, or returns "".
func (cv *clusterView) describeMissing(t *placementTable) string {
	for i, r := range t.Rows {
		switch {
		case len(r.Voters) < len(cv.wantNodes[i]) ||
			slices.ContainsFunc(r.Voters, func(v processID) bool { return !cv.hasReplica(v, i, r.Epoch) }):
			return fmt.Sprintf("partition %d has fewer than %d replicas", i, len(cv.wantNodes[i]))
		case cv.leader(i, r.Epoch) == "":
			return fmt.Sprintf("partition %d has no leader", i)
		}
	}
	return ""
}

func (cv *clusterView) hasReplica(node processID, partition int, epoch uint64) bool {
	replicas := cv.replicas[node]
	return partition < len(replicas) && replicas[partition].Present && replicas[partition].Epoch == epoch
}

// markStarted sets row.Started for the epochs that started empty and now have a leader, and so may hold
// data. It reports whether it changed the table.
//
// Suppose that all nodes stop, and one loses its files for such an epoch. Without the flag, that node would
// assume that the epoch is just starting. It would create an empty replica, and the partition could continue
// from that empty state while the other replicas are down.
func (cv *clusterView) markStarted(next *placementTable) (changed bool) {
	for i := range next.Rows {
		r := &next.Rows[i]
		if r.startsEmpty() && !r.Started && cv.leader(i, r.Epoch) != "" {
			r.Started = true
			changed = true
		}
	}
	return changed
}

// isSealed reports whether any node sealed (permanently stopped) its replica of an epoch. If so, the
// partition needs a new epoch.
func (cv *clusterView) isSealed(partition int, epoch uint64) bool {
	for _, replicas := range cv.replicas {
		if partition < len(replicas) && replicas[partition].Sealed && replicas[partition].Epoch == epoch {
			return true
		}
	}
	return false
}

// describe returns the state of each partition, for monitoring.
func (cv *clusterView) describe(t *placementTable) []monitor.Partition {
	rows := make([]monitor.Partition, len(t.Rows))
	for i, r := range t.Rows {
		rows[i] = monitor.Partition{
			ID:              i,
			DesiredReplicas: min(t.ReplicationFactor, len(cv.eligibleNodes())),
			Lost:            r.LossCount,
			LostAt:          r.LostAt,
		}
		for _, v := range r.Voters {
			if cv.hasReplica(v, i, r.Epoch) {
				rows[i].Replicas = append(rows[i].Replicas, string(v.Node()))
				rows[i].Entries = max(rows[i].Entries, cv.replicas[v][i].Entries) // in case there is no leader
				rows[i].Bytes = max(rows[i].Bytes, cv.replicas[v][i].Used)
			}
		}
		if leader := cv.leader(i, r.Epoch); leader != "" {
			a := cv.replicas[leader][i]
			rows[i].Leader = string(leader.Node())
			rows[i].Entries = a.Entries
			rows[i].Bytes = a.Used
		}
	}
	cv.describeMemory(t, rows)
	return rows
}
