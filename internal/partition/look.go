package partition

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/membership/health"
	"github.com/inelpandzic/imdgo/internal/placement"
)

// look is what the home leader sees at one moment.
type look struct {
	members  *health.Table
	living   []placement.Member // the nodes that are well, and the slow ones that are needed
	slow     []string
	apart    []string                    // the nodes that should not lead, because another node does not reach them
	nodes    map[string][]health.Replica // the replicas of each living node
	shares   map[string]shares           // the memory of each living node
	draining []string                    // the living nodes that are about to close
	want     [][]string                  // the nodes that shall hold each partition
	change   []int                       // the partitions whose next generation must begin

	memory      *placement.Memory
	pinned      *placement.Memory // for the partitions' entries that are never evicted
	capacity    map[string]int64  // of each node for those entries
	usage       []placement.Usage
	pinnedUsage []placement.Usage
	replicated  placement.Replicated
	evicts      []bool     // the partitions with recent evictions
	voters      [][]string // of each partition
	fitting     []int      // the number of copies of each partition that fit
}

// newLook reads the table of the members. needed has the server IDs of the slow members that count
// as living.
func newLook(members *health.Table, needed []string) *look {
	k := &look{members: members, nodes: make(map[string][]health.Replica), shares: make(map[string]shares)}
	for _, row := range members.Rows {
		if row.Health > health.Slow || row.Report == nil || row.Report.Partitions.Process == 0 {
			continue
		}
		h := &row.Report.Partitions
		id := holderID(raft.ServerID(row.NodeID), h.Process)
		if row.Health == health.Slow {
			if k.slow = append(k.slow, id); !slices.Contains(needed, row.NodeID) {
				continue
			}
		}
		if k.living = append(k.living, placement.Member{ID: id, Zone: row.Zone}); h.Draining {
			k.draining = append(k.draining, id)
		}
		if row.BadLink {
			k.apart = append(k.apart, id)
		}
		if row.Fresh {
			k.nodes[id], k.shares[id] = h.Replicas, sharesOf(h)
		}
	}
	return k
}

// needed returns the server IDs of the slow members that the home leader has to wait for. t may be
// nil.
//
// A partition goes on without a slow copy at once, as if the node had died. Only when no partition
// waits for such a change, a slow node hands over those that would lose writes without it.
func (k *look) needed(t *table) (servers []string) {
	t, urgent := cmp.Or(t, new(table)), false
	for i, r := range t.Rows {
		others := slices.DeleteFunc(slices.Clone(r.Voters), func(v string) bool {
			return i >= len(k.nodes[v]) || k.nodes[v][i].Epoch == r.Epoch && !k.nodes[v][i].Present
		})
		urgent = urgent || len(others) < len(r.Voters) && placement.Survives(r.Voters, others)
	}
	for _, node := range k.slow {
		copies := k.members.Row(string(serverOf(node))).Report.Partitions.Replicas
		holds := slices.ContainsFunc(t.Rows, func(r row) bool { return r.isVoter(node) }) ||
			slices.ContainsFunc(copies, func(c health.Replica) bool { return c.Retained })
		if holds && !urgent || len(k.draining) == len(k.living) {
			servers = append(servers, string(serverOf(node)))
		}
	}
	return servers
}

// detour chooses other nodes for the partitions that a slow node would send over a bad link.
func (k *look) detour(t *table) {
	for i, r := range t.Rows {
		isCutOff := func(n string) bool { return slices.Contains(k.apart, n) && !r.isVoter(n) }
		for _, m := range k.staying() {
			at := slices.IndexFunc(k.want[i], isCutOff)
			if at >= 0 && slices.Contains(k.slow, k.leader(i, r.Epoch)) &&
				!slices.Contains(slices.Concat(k.apart, k.want[i]), m.ID) {
				k.want[i][at] = m.ID
			}
		}
	}
}

// staying returns the nodes that shall hold partitions. A slow node is better than none.
func (k *look) staying() []placement.Member {
	for _, out := range [][]string{slices.Concat(k.draining, k.slow), k.draining} {
		isOut := func(m placement.Member) bool { return slices.Contains(out, m.ID) }
		if staying := slices.DeleteFunc(slices.Clone(k.living), isOut); len(staying) > 0 {
			return staying
		}
	}
	return k.living
}

// isGone reports whether a process has ended with its copies, or the cluster has removed its node.
func (k *look) isGone(holder string) bool {
	row := k.members.Row(string(serverOf(holder)))
	process := cmp.Or(row.Report, new(health.Report)).Partitions.Process
	return !row.IsMember() || row.Health == health.Gone && !keepsFiles(holder) ||
		process != 0 && holderID(serverOf(holder), process) != holder
}

func (k *look) lives(node string) bool {
	return slices.ContainsFunc(k.living, func(m placement.Member) bool { return m.ID == node })
}

// leader returns the node that leads a generation of a partition, "" if none does.
func (k *look) leader(partition int, generation uint64) string {
	for node, replicas := range k.nodes {
		if partition < len(replicas) && replicas[partition].IsLeader && replicas[partition].Epoch == generation {
			return node
		}
	}
	return ""
}

// missing says which partition lacks a copy or a leader, "" if none does.
func (k *look) missing(t *table) string {
	for i, r := range t.Rows {
		switch {
		case len(r.Voters) < len(k.want[i]) ||
			slices.ContainsFunc(r.Voters, func(v string) bool { return !k.hasReplica(v, i, r.Epoch) }):
			return fmt.Sprintf("partition %d has fewer than %d copies", i, len(k.want[i]))
		case k.leader(i, r.Epoch) == "":
			return fmt.Sprintf("partition %d has no leader", i)
		}
	}
	return ""
}

func (k *look) hasReplica(node string, partition int, generation uint64) bool {
	replicas := k.nodes[node]
	return partition < len(replicas) && replicas[partition].Present && replicas[partition].Epoch == generation
}

// setBegun records which generations that begin without entries have a leader, and so may have got
// entries. It reports whether there are new ones.
//
// The schedule: all nodes stop, and one loses its files of such a generation. If that node began
// again without entries, the partition would go on with them while the other copies are away.
func (k *look) setBegun(next *table) (changed bool) {
	for i := range next.Rows {
		r := &next.Rows[i]
		if r.isEmpty() && !r.Started && k.leader(i, r.Epoch) != "" {
			r.Started, changed = true, true
		}
	}
	return changed
}

// hasEnded reports whether a node has ended its replica of a generation. Replicas do not begin
// again, so the next generation must begin.
func (k *look) hasEnded(partition int, generation uint64) bool {
	for _, replicas := range k.nodes {
		if partition < len(replicas) && replicas[partition].Sealed && replicas[partition].Epoch == generation {
			return true
		}
	}
	return false
}
