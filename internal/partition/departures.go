package partition

import (
	"slices"
	"sync"

	"github.com/inelpandzic/imdgo/internal/placement"
)

// departures tracks, on the metadata leader, the nodes that are shutting down. Without it, all nodes that
// hold a partition could shut down at the same time, each assuming that the others stay.
type departures struct {
	mu      sync.Mutex        // guards the fields below
	leaving map[processID]int // by node: the coordinator round during which it announced its departure
	// staying lists the nodes that responded in the last round and are not leaving. It is nil until this
	// node has completed a round as leader.
	staying       []processID
	pendingVoters [][]processID // voter sets that are not in the placement table yet
	hasSpareNode  bool          // a slow node could take the partitions if all others leave
}

// admitEpoch records the voters of an epoch (a partition's next Raft group) that is about to start. previous
// lists the voters of the current epoch. It returns false if too few of the new voters are staying: the
// others may already have been told that they can shut down, so the partition could be lost. The coordinator
// must then retry in its next round.
func (d *departures) admitEpoch(voters, previous []processID) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	mayClose := func(v processID) bool {
		return !slices.Contains(previous, v) && !slices.Contains(d.staying, v)
	}
	atRisk := len(d.staying) > 0 && !placement.Survives(voters, d.staying)
	if atRisk && (slices.ContainsFunc(voters, mayClose) || placement.Survives(previous, d.staying)) {
		return false
	}
	d.pendingVoters = append(d.pendingVoters, voters)
	return true
}

// update records the result of the round with the given number. A node that is no longer leaving is added
// to d.staying again.
func (d *departures) update(round int, cv *clusterView) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.staying = []processID{}
	d.pendingVoters = nil
	d.hasSpareNode = slices.ContainsFunc(cv.slowNodes, func(node processID) bool { return !cv.isLive(node) })
	for _, m := range cv.liveNodes {
		if _, responded := cv.replicas[m.ID]; !responded || slices.Contains(cv.leavingNodes, m.ID) {
			continue // a closing node may still respond to pings
		}
		if announcedIn, ok := d.leaving[m.ID]; ok && announcedIn >= round {
			continue
		}
		delete(d.leaving, m.ID)
		d.staying = append(d.staying, m.ID)
	}
}

// reset clears the state when leadership changes.
func (d *departures) reset() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.leaving = make(map[processID]int)
	d.staying = nil
}
