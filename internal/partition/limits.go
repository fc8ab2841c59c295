package partition

import (
	"math"
	"slices"
	"time"

	"github.com/inelpandzic/imdgo/internal/placement"
	"github.com/inelpandzic/imdgo/internal/raft/group"
	"github.com/inelpandzic/imdgo/monitor"
)

// maxStill is how long the first partitions wait for replicated maps that make no room: the user
// may have forbidden evictions.
const maxStill = time.Second

// hasSpace reports whether the replicated maps have made room for the first partitions, or make no
// more.
func (l *leading) hasSpace(k *look) bool {
	space := int64(0)
	for _, s := range k.shares {
		space += s
	}
	if space > l.space {
		l.space, l.grew = space, time.Now()
	}
	return !k.waits || time.Since(l.grew) > maxStill
}

// measure finds out how full the nodes and the partitions are.
func (l *leading) measure(t *table, k *look) {
	k.capacity, k.usage = make(map[string]int64), make([]placement.Usage, len(t.Rows))
	k.evicts, k.voters = make([]bool, len(t.Rows)), t.holders(nil)
	for node, share := range k.shares {
		k.capacity[node] = group.NewBudget(min(share, placement.MaxBytes), true, false).Entries
	}
	raise := func(to *int64, reported int64) { *to = max(*to, min(reported, placement.MaxBytes)) }
	for i, r := range t.Rows {
		u := &k.usage[i]
		if u.Limit = r.Limits.Entries; i < len(l.usage) && k.leader(i, r.Epoch) == "" {
			u.Used, u.Pinned = l.usage[i].Used, l.usage[i].Pinned // the copies may be reading their files
		} else if k.leader(i, r.Epoch) == "" {
			raise(&u.Used, r.Used)
		}
		for node, copies := range k.nodes {
			if i < len(copies) && copies[i].Present && r.isVoter(node) {
				raise(&u.Used, copies[i].Used)
				raise(&u.Pinned, copies[i].Pinned)
				raise(&u.Needed, copies[i].Needed)
				raise(&u.Enforced, copies[i].Limit)
				k.evicts[i] = k.evicts[i] || copies[i].Evicting
			}
		}
	}
	l.usage, k.memory = k.usage, placement.NewMemory(k.capacity, k.usage)
}

// setLimits puts the next limits into the table. It reports whether they differ.
func (k *look) setLimits(next *table) (changed bool) {
	holders := next.holders(k.want)
	for i, r := range next.Rows {
		if !slices.ContainsFunc(r.Voters, k.lives) { // no living node has a copy
			holders[i] = r.Voters
		}
	}
	for i, entries := range k.memory.Limits(holders) {
		old := next.Rows[i].Limits
		now := limits{entries, math.MaxInt64, k.memory.CanGrow(holders, i, placement.Usage{Limit: entries}.Next())}
		for _, node := range holders[i] {
			largest := old.MaxLogEntry
			if share, ok := k.shares[node]; ok {
				largest = group.NewBudget(share, true, false).LogLimit
			}
			now.MaxLogEntry = min(now.MaxLogEntry, largest)
		}
		if now.MaxLogEntry <= old.MaxLogEntry+old.MaxLogEntry/16 {
			now.MaxLogEntry = min(now.MaxLogEntry, old.MaxLogEntry)
		}
		if used := k.usage[i].Used; max(used-next.Rows[i].Used, next.Rows[i].Used-used) > entries/8 {
			next.Rows[i].Used, changed = used, true
		}
		next.Rows[i].Limits, changed = now, changed || now != old
	}
	return changed
}

// describeMemory says which partitions are full, and which find no room.
func (k *look) describeMemory(t *table, rows []monitor.Partition) {
	roomy, calm := 0, 0 // a partition with free memory may evict because of the limits of a map
	for i, u := range k.usage {
		if k.memory.CanGrow(k.voters, i, 2*u.Used) {
			if roomy++; !k.evicts[i] {
				calm++
			}
		}
	}
	for i, r := range t.Rows {
		u := k.usage[i]
		rows[i].Full = 2*calm >= len(rows) && k.evicts[i] ||
			2*roomy >= len(rows) && u.Used > 0 && u.IsFull() && !r.Limits.CanGrow
		rows[i].OutOfMemory = k.fitting[i] < rows[i].DesiredReplicas
		if n := r.Voters[0]; t.ReplicationFactor == 1 && u.Pinned > k.capacity[n]/64 {
			others := slices.DeleteFunc(slices.Clone(k.staying()), func(m placement.Member) bool { return m.ID == n })
			rows[i].OutOfMemory = len(others) > 0 && k.memory.Fit(k.voters, others, 1)[i][0] == n
		}
	}
}
