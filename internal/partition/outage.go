package partition

import (
	"time"

	"github.com/inelpandzic/imdgo/internal/transport"
)

// Outage returns a non-zero ID if this node has been unable to reach a leader of the partition for at least
// a second, and 0 otherwise. The ID is constant during an outage, and differs from those of all earlier
// outages. An outage of the metadata group affects all partitions; see [Partitions.InContact].
func (p *Partition) Outage() uint64 { return p.Group.Outage() }

// lastContact returns when this node last knew the partition's leader to be reachable, or the zero time if
// there is no leader. Partitions send no heartbeats, so it relies on the metadata leader to report the
// partition's leader, and on the pings between all members.
func (p *Partition) lastContact() time.Time {
	m := p.owner.member.Load()
	if m == nil {
		return time.Time{}
	}
	view := m.Health.Partitions()
	if int(p.groupNumber) > len(view) || view[p.index()].Leader == "" {
		return time.Time{}
	}
	last := p.owner.cfg.Metadata.UpdateContact()
	leader := transport.NodeID(view[p.index()].Leader)
	if since, ok := m.Health.UnreachableSince(leader); ok && since.Before(last) {
		return since
	}
	return last
}

// UpdateContacts records, for each partition, when this node last had contact with its leader. It must be
// called before the leaders in [Partitions.View] change, because the contact time can be computed only for
// the current leader.
func (p *Partitions) UpdateContacts() {
	for _, q := range p.All() {
		q.UpdateContact()
	}
}
