package partition

import (
	"slices"

	"github.com/inelpandzic/imdgo/internal/placement"
	"github.com/inelpandzic/imdgo/internal/transport"
)

// The leader's view of a partition lists only the replicas that respond. During an incident, an operator needs to know
// where the others are. This file reads that from the node's own placement table, so it needs no leader.

// Holders returns, for each partition, the nodes to which it is assigned.
func (p *Partitions) Holders() (holders [][]transport.NodeID) {
	for _, r := range p.acceptedRows() {
		holders = append(holders, placement.NodesOf(r.Voters))
	}
	return holders
}

// LostWithout returns the partitions that would restart empty if node were removed from the cluster. It assumes that
// all other members return.
func (p *Partitions) LostWithout(node transport.NodeID) (lost []int) {
	m := p.member.Load()
	if m == nil {
		return nil
	}
	isGone := func(v processID) bool { return v.Node() == node || !m.IsMember(v.Node()) }
	for i, r := range p.acceptedRows() {
		remaining := slices.DeleteFunc(slices.Clone(r.Voters), isGone)
		if r.hasVoterOn(node) && !placement.Survives(r.Voters, remaining) {
			lost = append(lost, i)
		}
	}
	return lost
}

// acceptedRows returns the rows of the last usable placement table, or nil.
func (p *Partitions) acceptedRows() []row {
	if t := p.table.last.Load(); t != nil {
		return t.Rows
	}
	return nil
}
