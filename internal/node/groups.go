package node

import (
	"github.com/inelpandzic/imdgo/internal/partition"
	"github.com/inelpandzic/imdgo/internal/raft/group"
)

// groups holds all Raft groups of a node.
type groups struct {
	metadata   *group.Group
	partitions *partition.Partitions
}

// find returns the Raft group with the given number, or nil if there is none. Group 0 is the metadata
// group, and group i+1 holds partition i.
func (gs groups) find(number uint16) *group.Group {
	if number == 0 {
		return gs.metadata
	}
	if all := gs.partitions.All(); int(number) <= len(all) {
		return all[number-1].Group
	}
	return nil
}

// local returns the groups of which this node holds a replica, starting with the metadata group.
func (gs groups) local() []*group.Group {
	local := []*group.Group{gs.metadata}
	for _, p := range gs.partitions.All() {
		if p.HasReplica() {
			local = append(local, p.Group)
		}
	}
	return local
}
