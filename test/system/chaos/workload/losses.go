package workload

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/inelpandzic/imdgo/test/system/chaos/call"
)

const (
	// minAbsence is how long a node must be impaired to be declared dead. That takes 3 s from its last response, which
	// may precede the fault by a second.
	minAbsence = 2 * time.Second
	// maxReconnect is how long a node may stay unreachable after a repair.
	maxReconnect = time.Second
	// maxLossDelay is how long after an absence the leader may declare a partition lost.
	maxLossDelay = 5 * time.Second
)

// checkLosses checks that faults explain the latest loss of each partition.
func checkLosses(run *Run, calls []*Event) *Violation {
	for _, e := range calls {
		for i, p := range e.Result.Node.Partitions {
			if p.Lost && !mayBeLost(run, p) {
				return violation(fmt.Sprintf("a partition lost its entries, although a replica must have survived "+
					"(partition %d on %v at %.3f s)", i, p.LostWith, p.LostAt.Sub(run.Start).Seconds()), e)
			}
		}
	}
	return nil
}

// mayBeLost reports whether all nodes that held a partition may have been gone when it restarted empty. If they are
// unknown, any node counts, because a disruption can leave a partition with one replica.
func mayBeLost(run *Run, p call.Partition) bool {
	at := p.LostAt.Sub(run.Start)
	effect := run.Faults.lingeringEffect(period{at - maxLossDelay, at})
	// Excuse: a partition may restart empty if a majority has lost its state; see docs/partitioned-maps.md#guarantees.
	if effect != Disruption {
		return effect == MajorityLoss
	}
	var gone []string
	for _, node := range run.Faults.goneAt(at) {
		gone = append(gone, run.Address(node))
	}
	hasSurvived := func(address string) bool { return !slices.Contains(gone, address) }
	// Excuse: after a fault worse than an orderly restart, each node that held the partition was gone, so all replicas
	// were lost; see docs/partitioned-maps.md#guarantees. Harness: it checks only a partition's last loss. The event
	// partition_lost names the nodes; unless there is exactly one such event, any one node counts.
	return len(gone) > 0 && !slices.ContainsFunc(p.LostWith, hasSurvived)
}

// goneAt returns the nodes whose replicas the cluster may have given up at the given time. It may repeat them.
func (l *FaultLog) goneAt(at time.Duration) (nodes []string) {
	for _, e := range l.erasures {
		if e.overlaps(period{at, at}) {
			nodes = append(nodes, e.node)
		}
	}
	for _, a := range l.absences() {
		end := min(a.to, at)
		if end-a.from >= minAbsence && at-end <= maxLossDelay {
			nodes = append(nodes, a.node)
		}
	}
	return nodes
}

// absences returns the periods in which a node may have been unreachable without a break. A cut counts for both ends.
func (l *FaultLog) absences() (merged []impairment) {
	all := slices.Clone(l.impairments)
	for _, c := range l.cuts {
		all = append(all, impairment{c.period, c.a}, impairment{c.period, c.b})
	}
	slices.SortFunc(all, func(a, b impairment) int {
		return cmp.Or(cmp.Compare(a.node, b.node), cmp.Compare(a.from, b.from))
	})
	for _, next := range all {
		last := len(merged) - 1
		continues := last >= 0 && merged[last].node == next.node && next.from-merged[last].to <= maxReconnect
		if continues {
			merged[last].to = max(merged[last].to, next.to)
		} else {
			merged = append(merged, next)
		}
	}
	return merged
}
