package health

import (
	"fmt"
	"slices"
	"time"

	"github.com/inelpandzic/imdgo/monitor"
)

// Table has all members of a cluster at one moment.
type Table struct {
	Rows []Row
	Maps map[string]Map // the sums of all members, by name
}

// Row is a member of the cluster. Users get the embedded part as it is. Other nodes get a [memberRecord].
type Row struct {
	monitor.Member
	Health   Health
	Slow     string        // why the member counts as slow, "" if it does not
	BadLink  bool          // the member has a bad link to another one, which counts as slow for that
	Silent   time.Duration // how long this leader and the former ones have watched the member be silent
	Index    uint64        // the last log entry that the member has confirmed
	Protocol uint8         // the highest level that the member reads; 0: not known
	Zone     string        // "": not known
	Durable  bool          // the member has a data directory
	Figures  Stats         // without maps and logs; zero if the member does not answer
	// Mismatches holds the checksum of the member's log for each group whose replicas have diverged,
	// also if the member is in the majority. See [Divergences].
	Mismatches []Checksum

	// Only the leader knows the fields below.
	Report *Report // the last one, nil if there is none
	Fresh  bool    // the report answers the last call of [Roster.Look]
}

// IsMember reports whether [Table.Row] has found the member.
func (r *Row) IsMember() bool { return r.Role != monitor.RoleJoining }

// Votes reports whether the member has a vote.
func (r *Row) Votes() bool { return r.Role != monitor.RoleNonVoter }

// maxQuiet is how long a member may send nothing and still count for a majority.
const maxQuiet = 2 * time.Second

// IsMissing reports whether the member has been silent for so long that no majority can count on
// it.
func (r *Row) IsMissing() bool { return r.Error != "" && r.Silent >= maxQuiet }

// IsDown reports whether the member is missing, and this leader has seen its silence itself: an
// inherited table may be from a time in which this node was partitioned away.
func (r *Row) IsDown() bool { return r.IsMissing() && r.Health >= Silent }

// take writes the member's own words into its row. figures may be nil.
func (r *Row) take(s MemberInfo, figures *Stats) {
	r.Version, r.Zone, r.Durable, r.BudgetBytes = s.Release, s.Zone, s.Durable, max(s.Budget, 0)
	r.Protocol = s.Protocol
	if figures != nil {
		r.Figures, r.UsedBytes = *figures, figures.Used
		r.Figures.Maps, r.Figures.Logs = nil, nil
	}
}

// news returns the row without the figures that change all the time.
func (r *Row) news() Row {
	n := *r
	n.LastSeen, n.Lag, n.LagEntries, n.UsedBytes, n.ClockOffset = time.Time{}, 0, 0, 0, 0
	n.Index, n.Report, n.Fresh = 0, nil, false
	n.Figures = Stats{Problems: r.Figures.Problems, Checksums: r.Figures.Checksums}
	if n.Error == "" {
		n.Silent = 0
	}
	return n
}

// Row returns the row of a member, with only the ID if there is none.
func (t *Table) Row(id string) Row {
	if i := slices.IndexFunc(t.Rows, func(r Row) bool { return r.NodeID == id }); i >= 0 {
		return t.Rows[i]
	}
	return Row{Member: monitor.Member{NodeID: id}}
}

// dated sets the times of a new table by this node's clock.
func (t *Table) dated() *Table {
	for i := range t.Rows {
		t.Rows[i].LastSeen = time.Now().Add(-t.Rows[i].Silent)
	}
	return t
}

// mostVoters reports whether something is true of more than half of the voters.
func (t *Table) mostVoters(are func(*Row) bool) bool {
	lead := 0
	for i := range t.Rows {
		if r := &t.Rows[i]; r.Votes() && are(r) {
			lead++
		} else if r.Votes() {
			lead--
		}
	}
	return lead > 0
}

// Dead returns the member that has been silent for the longest time, if that is at least timeout.
// No member is dead unless a majority of the voters answers. So if the network is divided, the
// smaller part removes nobody. A new leader first listens itself, because its last table may be
// from a time in which it was cut off.
func (t *Table) Dead(timeout time.Duration) (dead Row, found bool) {
	for _, r := range t.Rows {
		if r.IsDown() && r.Silent >= max(timeout, dead.Silent) {
			dead, found = r, true
		}
	}
	return dead, found && timeout > 0 && t.mostVoters(func(r *Row) bool { return !r.IsMissing() })
}

// successor returns the voter with the longest log that can replace a slow leader. It returns "" if
// the next leader would have to wait for a slow voter all the same.
func (t *Table) successor() string {
	var best Row
	for _, r := range t.Rows {
		if r.Votes() && r.Health == Well && r.Report != nil && !r.Report.Stopping && r.Index >= best.Index &&
			t.mostVoters(func(r *Row) bool { return r.Health == Well }) {
			best = r
		}
	}
	return best.NodeID
}

// WithoutDataDir returns the sorted IDs of the members without a data directory, if others have
// one.
func (t *Table) WithoutDataDir() (without []string) {
	mixed := slices.ContainsFunc(t.Rows, func(r Row) bool { return r.Durable })
	for _, r := range t.Rows {
		if mixed && !r.Durable && r.Version != "" { // else the member has not reported yet
			without = append(without, r.NodeID)
		}
	}
	slices.Sort(without)
	return without
}

// WhoLacks says why the cluster does not have a level, for the text of an error.
func (t *Table) WhoLacks(level uint8) string {
	for _, r := range t.Rows {
		if r.Protocol > 0 && r.Protocol < level {
			return fmt.Sprintf("%s has imdgo %s, which cannot do this; the function works when %[1]s has been updated",
				r.Address, r.Version)
		}
	}
	return "the function works as soon as all members have answered the leader, and none of them has had an older " +
		"release for a minute"
}
