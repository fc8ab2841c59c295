package health

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/inelpandzic/imdgo/internal/transport"
)

// Members report checkpoints, which are checksums of the log entries that they have applied, and the leader
// compares those at equal indexes. Raft guarantees that they match, so a mismatch means a bug or corrupted
// data. The leader only reports it, because it cannot know which replica is right.

// AppliedLog holds the checkpoints of a member's replica of one group.
type AppliedLog struct {
	Group uint16 `msgpack:"group"`
	// Cluster identifies the log. A partition gets a new ID with each epoch (each new Raft group for it),
	// because an epoch that starts after data loss can reuse log indexes.
	Cluster     transport.ClusterID `msgpack:"cluster"`
	Checkpoints []Checkpoint        `msgpack:"checkpoints"`
}

// Checkpoint is the running checksum of the log entries up to Index, see fsm.Checkpoint.
type Checkpoint struct {
	Index uint64 `msgpack:"index"`
	Sum   uint64 `msgpack:"sum"`
}

// logPosition identifies a log entry among those of all groups.
type logPosition struct {
	group   uint16
	cluster transport.ClusterID
	index   uint64
}

// A replica is a member with its checksum at some position.
type replica struct {
	*member
	sum uint64
}

// compareLogs updates Row.Mismatches of all members from their latest checkpoints.
//
// Suppose that a write falls between the reports of two members. Their only common checkpoints may then precede the
// entry that differs, which proves nothing. So a mismatch stands until its members agree at its index or a later one.
func compareLogs(members []*member) {
	replicas := make(map[logPosition][]replica)
	for _, m := range members {
		m.forgetMismatches(func(c Checksum) bool { return m.Error != "" || m.hasLost(c) })
		if m.Error != "" {
			continue
		}
		for _, log := range m.logs {
			for _, c := range log.Checkpoints {
				at := logPosition{log.Group, log.Cluster, c.Index}
				replicas[at] = append(replicas[at], replica{m, c.Sum})
			}
		}
	}
	// For each group, choose the mismatch that covers the most replicas, and of those the newest.
	chosen := make(map[uint16]logPosition)
	isDecided := make(map[uint16]bool)
	for at, all := range replicas {
		differs := slices.ContainsFunc(all, func(r replica) bool { return r.sum != all[0].sum })
		if differs || coversMismatches(members, at, all) {
			isDecided[at.group] = true
		}
		best, found := chosen[at.group]
		if differs && (!found || cmp.Or(len(all)-len(replicas[best]), cmp.Compare(at.index, best.index)) > 0) {
			chosen[at.group] = at
		}
	}
	for _, m := range members {
		m.forgetMismatches(func(c Checksum) bool { return isDecided[c.Group] })
	}
	for _, group := range slices.Sorted(maps.Keys(chosen)) {
		at := chosen[group]
		for _, r := range replicas[at] {
			r.Mismatches = append(r.Mismatches, Checksum{Group: group, Index: at.index, Hash: r.sum})
		}
	}
}

// coversMismatches reports whether a comparison of replicas at a position includes every mismatch of its group.
func coversMismatches(members []*member, at logPosition, replicas []replica) bool {
	for _, m := range members {
		for _, c := range m.Mismatches {
			if c.Group != at.group {
				continue
			}
			if c.Index > at.index || !slices.ContainsFunc(replicas, func(r replica) bool { return r.member == m }) {
				return false
			}
		}
	}
	return true
}

// hasLost reports whether the member has reported that it no longer holds the log entry of a mismatch.
func (m *member) hasLost(c Checksum) bool {
	holdsEntry := func(log AppliedLog) bool {
		return log.Group == c.Group &&
			slices.ContainsFunc(log.Checkpoints, func(p Checkpoint) bool { return p.Index >= c.Index })
	}
	return m.logs != nil && !slices.ContainsFunc(m.logs, holdsEntry)
}

// forgetMismatches builds a new slice, because published tables share the old one.
func (m *member) forgetMismatches(isOver func(Checksum) bool) {
	var kept []Checksum
	for _, c := range m.Mismatches {
		if !isOver(c) {
			kept = append(kept, c)
		}
	}
	m.Mismatches = kept
}

// checkLogs compares the members' logs, and logs each new divergence. The caller must hold mu.
func (l *leadership) checkLogs() {
	divergences := func() []Divergence {
		var rows []Row
		for _, m := range l.members {
			if len(m.Mismatches) > 0 {
				rows = append(rows, m.Row)
			}
		}
		return Divergences(rows)
	}
	known := divergences()
	compareLogs(l.members)
	for _, d := range divergences() {
		if !slices.ContainsFunc(known, func(k Divergence) bool { return k.Group == d.Group }) {
			l.calls.Go(func() { // the logger is user code, so mu must not be held
				l.cfg.Log.Error("replicas have applied different logs", "event", "replicas_diverged",
					"group", d.Group, "index", d.Index, "replicas", d.String())
			})
		}
	}
}

// Divergence describes replicas of a group that applied different logs.
type Divergence struct {
	Group uint16
	Index uint64               // the logs differ at or before this index
	Sides [][]transport.NodeID // the members, grouped by checksum, smallest side first
}

// Divergences returns the divergences that the leader recorded in rows, ordered by group.
func Divergences(rows []Row) (all []Divergence) {
	sides := make(map[Checksum][]transport.NodeID)
	for _, r := range rows {
		for _, c := range r.Mismatches {
			sides[c] = append(sides[c], r.ID())
		}
	}
	sums := slices.SortedFunc(maps.Keys(sides), func(a, b Checksum) int {
		return cmp.Or(cmp.Compare(a.Group, b.Group), len(sides[a])-len(sides[b]), slices.Compare(sides[a], sides[b]))
	})
	for _, c := range sums {
		if len(all) == 0 || all[len(all)-1].Group != c.Group {
			all = append(all, Divergence{Group: c.Group, Index: c.Index})
		}
		d := &all[len(all)-1]
		d.Sides = append(d.Sides, sides[c])
	}
	// Drop divergences with a single side. They arise if the members on the other sides left the cluster
	// after the comparison.
	return slices.DeleteFunc(all, func(d Divergence) bool { return len(d.Sides) < 2 })
}

// String names the data and the members, as in "partition 3 on a versus b and c".
func (d Divergence) String() string {
	data := "the replicated maps"
	if d.Group > 0 {
		data = fmt.Sprint("partition ", d.Group-1)
	}
	var sides []string
	for _, ids := range d.Sides {
		sides = append(sides, strings.Join(transport.NodeIDStrings(ids), " and "))
	}
	return data + " on " + strings.Join(sides, " versus ")
}
