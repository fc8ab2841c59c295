package cluster

import (
	"time"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/group"
	"github.com/inelpandzic/imdgo/internal/wire"
)

// Row is a member of the cluster as another node sees it.
type Row struct {
	ID      string // the server ID
	Address string // that other nodes dial
	Voter   bool
	Leader  bool
	// Silent is how long the member had not been heard when the view was made.
	Silent time.Duration
	// Index is the last log entry that the member has confirmed. Behind is the number of those that
	// it lacks, and Lag is the age of the first of them.
	Index   uint64
	Behind  uint64
	Lag     time.Duration
	Budget  int64  // the memory for entries, in bytes; 0: not known
	Release string // of imdgo; "": the member has not reported it yet
	Durable bool   // the member has a data directory
	Problem string // why the member does not answer; "": it answers
	Zone    string // "": not known
}

// View has all members of a cluster at one moment.
type View struct {
	Rows []Row
	At   time.Time // when this node has made or received the view
}

// maxViewAge is the age at which a node without a leader replaces the leader's view by its own.
const maxViewAge = time.Second

// View returns the members as the leader sees them. If this node knows no leader, it returns its
// own view.
func (m *Member) View() View {
	if m.home.IsLeader() {
		return View{m.rows(), time.Now()}
	}
	if v := m.view.Load(); v != nil {
		return *v
	}
	return View{At: time.Now()}
}

func (m *Member) setView(rows []Row) { m.view.Store(&View{rows, time.Now()}) }

// ownView makes the view of a node without a leader from the answers of the other members.
func (m *Member) ownView(p pollResult) {
	known := make(map[string]Row)
	since := time.Duration(0)
	if former := m.view.Load(); former != nil {
		since = time.Since(former.At)
		for _, row := range former.Rows {
			known[row.ID] = row
		}
	}
	var rows []Row
	for _, s := range m.home.Servers() {
		row := known[string(s.ID)]
		row.Silent += since
		row.ID, row.Voter, row.Leader, row.Problem = string(s.ID), s.Suffrage == raft.Voter, false, ""
		addr, incarnation, _ := wire.SplitAddress(s.Address)
		row.Address = m.cfg.Hub.Place(addr)
		r, answered := p.responses[addr]
		switch {
		case s.ID == m.home.ServerID():
			row.Address, row.Silent, row.Release, row.Durable = m.cfg.Address, 0, m.cfg.Release, m.home.IsDurable()
		case !answered:
			row.Problem = errSilent.Error()
			if err := p.errors[addr]; err != nil {
				row.Problem = err.Error()
			}
		case r.Incarnation != incarnation:
			row.Problem = errRestarted.Error()
		default:
			row.Silent, row.Release, row.Durable, row.Zone = 0, r.Release, r.Durable, r.Zone
		}
		rows = append(rows, row)
	}
	m.setView(rows)
}

// rows describes all members as the leader sees them.
func (m *Member) rows() []Row {
	last := m.home.Progress().Last
	var rows []Row
	m.roster.mu.Lock()
	defer m.roster.mu.Unlock()
	for _, s := range m.home.Servers() {
		addr, _, _ := wire.SplitAddress(s.Address)
		row := Row{
			ID:      string(s.ID),
			Address: m.cfg.Hub.Place(addr),
			Voter:   s.Suffrage == raft.Voter,
		}
		if s.ID == m.home.ServerID() {
			row.Address, row.Leader, row.Release, row.Durable, row.Index = m.cfg.Address, true, m.cfg.Release,
				m.home.IsDurable(), last
			row.Zone, row.Budget = m.cfg.Zone, m.home.Budget().Entries
		} else {
			k := m.roster.of(s.ID)
			row.Silent, row.Release, row.Durable, row.Problem = time.Since(k.heard), k.release, k.durable, k.problem
			row.Zone, row.Budget = k.zone, k.budget
			k.index = max(k.index, m.home.Confirmed(s.ID))
			row.Index, row.Behind = k.index, last-min(k.index, last)
			row.Lag = m.home.Age(k.index)
		}
		rows = append(rows, row)
	}
	return rows
}

// serverID returns the ID under which the sender of a request is, or would be, a member.
func serverID(q *request) raft.ServerID { return group.Server(q.Name, q.Incarnation).ID }
