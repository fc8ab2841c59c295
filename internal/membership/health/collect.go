package health

import (
	"cmp"
	"context"
	"reflect"
	"slices"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/value"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
	"github.com/inelpandzic/imdgo/internal/wait"
	"github.com/inelpandzic/imdgo/monitor"
)

// requestReport fetches a member's report for the given round of [Tracker.Poll]. If tableDue is set, it also
// sends the health table and the latest events.
//
// The report tells the leader about the member's memory use: MemberInfo.Budget is its memory for all cache
// entries, and ReplicaStats holds its memory for partitions and the size of each replica. A new leader
// inherits no reports, so it starts by requesting one from every member.
func (l *leadership) requestReport(ctx context.Context, m *member, round int64, tableDue bool, table func() *Table) {
	id := m.ID()
	events := l.cfg.Reporter.EventLog()
	q := &reportRequest{Partitioned: round > 0, Partitions: convert(l.Partitions(), recordOfPartition)}
	var sentTable *Table
	if tableDue {
		sentTable = table()
		q.KnownEvents = events.Known()
		q.TakeOver = sentTable.Row(l.cfg.Metadata.ID()).Health == Slow &&
			sentTable.successor() == id
		if m.canSkipTable(sentTable) {
			sentTable = new(Table)
		}
		q.Table = sentTable.record()
		if m.Report != nil { // only this goroutine writes m.Report
			q.Events = events.Missing(m.Report.KnownEvents, maxEventBytes)
		}
	}
	start := time.Now()
	wall := l.cfg.Now()
	report, err := l.exchange(ctx, id, q)
	took := time.Since(start)
	if err == nil {
		events.Merge(report.Events)
		l.cfg.OnReport(id, report.MemberInfo)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	wait.Notify(l.wake)
	m.reportInFlight = false
	m.round = round
	m.responded = err == nil
	if err != nil {
		m.lastTable = nil
		m.State = ""
		return // ping finds out why the member failed to respond
	}
	if sentTable != nil && len(sentTable.Rows) > 0 {
		m.lastTable = sentTable
		m.skippedTables = 0
	} else if sentTable != nil {
		m.skippedTables++
	}
	m.Report = report
	m.update(report.MemberInfo, report.Stats)
	if took <= maxRoundTrip && m.Role != monitor.RoleLeader {
		m.ClockOffset = time.Unix(0, report.WallClock).Sub(wall.Add(took / 2))
	}
	if report.Stats != nil {
		m.mapStats = report.Stats.Maps
		l.mapTotals = nil
		m.logs = report.Stats.Logs
		l.hasNewCheckpoints = true
	}
}

// rowsPerInterval is the approximate number of health table rows that a non-voter receives per Interval, on
// average. If every member received every table, the leader's traffic would grow quadratically with the
// cluster size.
const rowsPerInterval = 10

// canSkipTable reports whether the leader may skip sending t to the member: the member is a non-voter that
// received a table recently, and only statistics have changed since. A new member receives every table,
// because it may have discarded the first ones.
func (m *member) canSkipTable(t *Table) bool {
	row := t.Row(m.ID())
	isNew := m.lastTable == nil || time.Since(m.firstSeen) <= 2*Interval
	isDue := (m.skippedTables+1)*rowsPerInterval >= len(t.Rows)
	if row.IsVoter() || isNew || isDue {
		return false
	}
	return slices.EqualFunc(t.Rows, m.lastTable.Rows, func(a, b Row) bool {
		return reflect.DeepEqual(a.stableFields(), b.stableFields())
	})
}

// exchange sends q to a member, which may be this node, and returns its report.
func (l *leadership) exchange(ctx context.Context, id transport.NodeID, q *reportRequest) (*Report, error) {
	if id == l.cfg.Metadata.ID() {
		return l.report(q), nil
	}
	b, err := value.Marshal(q)
	if len(b) > rpc.MaxBody && q.Table != nil { // drop the statistics so that the table fits
		q.Table.Maps = nil
		for i := range q.Table.Members {
			q.Table.Members[i].Stats = Stats{}
		}
		b, err = value.Marshal(q)
	}
	if err == nil {
		b, err = call(ctx, l.cfg.Pool, id, rpc.KindHealthReport, b)
	}
	report := new(Report)
	return report, cmp.Or(err, decode(b, report))
}

// newTable returns the current health table.
func (l *leadership) newTable() *Table {
	t := l.buildTable()
	for i := range t.Rows {
		if r := &t.Rows[i]; r.LagEntries > 0 {
			r.Lag = l.cfg.Metadata.Age(r.Index) // may read from disk, so mu must not be held
		}
	}
	return t.setLastSeen()
}

func (l *leadership) buildTable() *Table {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.syncMembers()
	if l.mapTotals == nil {
		l.mapTotals = l.sumMaps()
	}
	t := &Table{Maps: l.mapTotals}
	last := l.cfg.Metadata.Progress().Last
	for _, m := range l.members {
		m.Index = max(m.Index, l.cfg.Metadata.MatchIndex(m.ID()))
		if m.Role == monitor.RoleLeader {
			m.Index = last
		}
		if m.Error != "" {
			m.State = ""
			m.Stats = Stats{}
			m.UsedBytes = 0
			m.ClockOffset = 0
		}
		m.DelaysCalls = m.delays.areFrequent()
		m.Lag = 0
		m.LagEntries = last - min(m.Index, last)
		m.Fresh = m.responded && m.round == l.round.Load()
		m.Exited = m.hasExited()
		t.Rows = append(t.Rows, m.Row)
	}
	return t
}

// sumMaps aggregates the map statistics of all members. The caller must hold mu.
func (l *leadership) sumMaps() map[string]Map {
	sums := make(map[string]Map)
	for _, m := range l.members {
		for name, part := range m.mapStats {
			if m.Error != "" { // the partitions of an unresponsive member are counted by their new leaders
				part.Rates = Rates{}
				part.Entries = 0
				part.Bytes = 0
			}
			part.add(sums[name])
			sums[name] = part
		}
	}
	if !slices.ContainsFunc(l.members, func(m *member) bool { return m.mapStats == nil }) {
		return sums
	}
	for name, m := range l.previousTable.Maps { // do not let the totals drop while a new leader is missing reports
		sum := sums[name]
		sum.Hits = max(sum.Hits, m.Hits)
		sum.Misses = max(sum.Misses, m.Misses)
		sum.Writes = max(sum.Writes, m.Writes)
		if time.Since(l.startTime) < 3*Interval {
			sum.Entries = max(sum.Entries, m.Entries)
			sum.Bytes = max(sum.Bytes, m.Bytes)
		}
		sums[name] = sum
	}
	return sums
}
