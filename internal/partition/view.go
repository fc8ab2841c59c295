package partition

import (
	"time"

	"github.com/inelpandzic/imdgo/internal/membership/health"
	"github.com/inelpandzic/imdgo/monitor"
)

// View returns the partitions as the home leader saw them when it last asked this node for its
// replicas, at most two seconds ago. Without a home leader, the view is older.
func (p *Partitions) View() []monitor.Partition {
	if m := p.member.Load(); m != nil {
		return m.Roster.Partitions()
	}
	return nil
}

// rows describes the partitions.
func (k *look) rows(t *table) []monitor.Partition {
	rows := make([]monitor.Partition, len(t.Rows))
	for i, r := range t.Rows {
		rows[i] = monitor.Partition{
			ID:              i,
			Leader:          k.leader(i, r.Generation),
			DesiredReplicas: min(t.Copies, len(k.staying())),
			LossCount:       r.Lost,
			LostAt:          r.LostAt,
		}
		for _, v := range r.Voters {
			if k.hasReplica(v, i, r.Generation) {
				rows[i].Replicas = append(rows[i].Replicas, string(serverOf(v)))
			}
		}
		if rows[i].Leader != "" {
			a := k.nodes[rows[i].Leader][i]
			rows[i].Leader = string(serverOf(rows[i].Leader))
			rows[i].Entries, rows[i].Bytes = a.Entries, a.Used
		}
	}
	k.describeMemory(t, rows)
	return rows
}

// Holdings describes this node's copies to the home leader. If there are no partitions yet, the
// node makes room for them.
func (p *Partitions) Holdings() health.Holdings {
	m := p.member.Load()
	if m == nil {
		return health.Holdings{}
	}
	p.takeShare()
	share := p.share()
	h := health.Holdings{Process: p.process(m), Share: share, Waits: share < p.cfg.Budget, Drains: m.IsOut()}
	for _, part := range p.All() {
		h.Copies = append(h.Copies, part.status())
		if replica := part.Replica(); replica != nil {
			m.LimitFixed(replica) // again, because a new leader may have missed it
		}
	}
	return h
}

// status describes this node's replica.
func (p *Partition) status() health.Copy {
	since, newest, r := p.begins.Load(), p.newest.Load(), p.Replica()
	begins := since != 0 && time.Since(time.Unix(0, since)) < maxBegin
	if newest == nil {
		former, kept := p.heritage()
		return health.Copy{Begins: begins, Former: former, Kept: kept}
	}
	account := p.State.Account()
	if account.BudgetOf == "" { // no limit has been logged yet
		account.Limit = 0
	}
	return health.Copy{
		Generation: newest.Generation,
		Begins:     begins,
		Replica:    r != nil || p.holds.Load(),
		Halted:     p.ended.Load() == newest.Generation,
		Leads:      r != nil && r.IsLeader(),
		Entries:    account.Entries,
		Used:       account.Used,
		Pinned:     account.Pinned,
		Needed:     p.demand.needed.Load(),
		Enforced:   max(account.Limit, p.Budget().Entries),
		Evicts:     p.demand.evicts(account),
	}
}
