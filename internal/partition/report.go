package partition

import (
	"time"

	"github.com/inelpandzic/imdgo/internal/membership/health"
	"github.com/inelpandzic/imdgo/monitor"
)

// View returns the state of the partitions, as last sent by the metadata leader. It is at most two seconds
// old, unless there is no metadata leader.
func (p *Partitions) View() []monitor.Partition {
	if m := p.member.Load(); m != nil {
		return m.Health.Partitions()
	}
	return nil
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

// ReplicaStats describes this node's replicas for the metadata leader. As a side effect, it reserves the
// partitions' share of the node's memory budget, even if the partitions do not exist yet.
func (p *Partitions) ReplicaStats() health.ReplicaStats {
	m := p.member.Load()
	if m == nil {
		return health.ReplicaStats{}
	}
	p.changeMemory(func(m *budgetInputs) { m.hasPartitions = true })
	total := p.cfg.Metadata.Budget().Total
	h := health.ReplicaStats{
		Process:  p.storage.process(m),
		Total:    total,
		Budget:   p.partitionedBytes(total),
		Draining: m.IsOutOfService(),
	}
	for _, part := range p.All() {
		h.Replicas = append(h.Replicas, part.status())
		if replica := part.Replica(); replica != nil {
			m.ProposePartitionLimit(replica) // repeated, because a new leader may have missed it
		}
	}
	return h
}

// status describes this node's replica.
func (p *Partition) status() health.Replica {
	since := p.transitionStart.Load()
	current := p.currentRow.Load()
	r := p.Replica()
	starting := since != 0 && time.Since(time.Unix(0, since)) < transitionTimeout
	if current == nil {
		previous, retained := p.retainedReplica()
		return health.Replica{Starting: starting, PreviousID: previous, Retained: retained}
	}
	account := p.State.Account()
	demand := p.Demand()
	if account.BudgetMember == "" { // no limit has been applied from the log yet
		account.Limit = 0
	}
	return health.Replica{
		Epoch:       current.Epoch,
		Starting:    starting,
		Present:     r != nil || p.hasReplica.Load(),
		Sealed:      p.sealedEpoch.Load() == current.Epoch,
		IsLeader:    r != nil && r.IsLeader(),
		Entries:     account.Entries,
		Used:        account.Used,
		Pinned:      account.Pinned,
		Needed:      demand.Bytes,
		Limit:       max(account.Limit, p.Budget().Entries),
		NeededShare: demand.Pinned,
		Share:       max(p.State.Budget().PinnedLimit, p.Budget().PinnedLimit),
		Evicting:    p.evictions.observe(account),
	}
}
