package health

import (
	"time"

	"github.com/inelpandzic/imdgo/internal/telemetry/eventlog"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/monitor"
)

// This file defines the wire format of the leader's requests. It uses its own record types, so that the public
// types of package monitor can change without affecting that format.

// reportRequest is the leader's request for a [Report].
type reportRequest struct {
	// Table is sent once per Interval. If it is nil, the member omits statistics and events from its
	// report. A table without members means that the previous table is still valid; see [member.canSkipTable].
	Table       *tableRecord      `msgpack:"table"`
	Partitioned bool              `msgpack:"partitioned"` // there are partitions, or will be
	Partitions  []partitionRecord `msgpack:"partitions"`  // nil if unchanged
	TakeOver    bool              `msgpack:"takeOver"`    // the leader is slow, so the member should campaign
	KnownEvents eventlog.Known    `msgpack:"knownEvents"` // the events known to the leader
	Events      []eventlog.Event  `msgpack:"events"`      // events that the member lacks
}

// tableRecord is a [Table] on the wire.
type tableRecord struct {
	Members []memberRecord `msgpack:"members"`
	Maps    map[string]Map `msgpack:"maps"`
}

// memberRecord is a [Row] on the wire. It omits LastSeen, which the receiver derives from Silent by its own clock.
type memberRecord struct {
	ID       string   `msgpack:"id"`
	IsVoter  bool     `msgpack:"isVoter"`
	IsLeader bool     `msgpack:"isLeader"`
	State    string   `msgpack:"state"`
	Release  string   `msgpack:"release"`
	Protocol uint8    `msgpack:"protocol"`
	Zone     string   `msgpack:"zone"`
	Aliases  []string `msgpack:"aliases"`
	Durable  bool     `msgpack:"durable"`
	Budget   int64    `msgpack:"budget"`
	Used     int64    `msgpack:"used"`

	Health      Health        `msgpack:"health"`
	Error       string        `msgpack:"error"`
	SlowReason  string        `msgpack:"slowReason"`
	BadLink     bool          `msgpack:"badLink"`
	DelaysCalls bool          `msgpack:"delaysCalls"`
	Silence     time.Duration `msgpack:"silent"`
	ClockOffset time.Duration `msgpack:"clockOffset"`
	Index       uint64        `msgpack:"index"`
	Lag         time.Duration `msgpack:"lag"`
	LagEntries  uint64        `msgpack:"lagEntries"`

	Stats      Stats      `msgpack:"stats"`
	Mismatches []Checksum `msgpack:"mismatches"`
}

// partitionRecord is a [monitor.Partition] on the wire.
type partitionRecord struct {
	ID              int       `msgpack:"id"`
	Leader          string    `msgpack:"leader"`
	Replicas        []string  `msgpack:"replicas"`
	DesiredReplicas int       `msgpack:"desiredReplicas"`
	Entries         int       `msgpack:"entries"`
	Bytes           int64     `msgpack:"bytes"`
	Full            bool      `msgpack:"full"`
	OutOfMemory     bool      `msgpack:"outOfMemory"`
	Lost            int       `msgpack:"lossCount"`
	LostAt          time.Time `msgpack:"lostAt"`
}

// convert applies f to each element. It preserves nil, which means "unchanged" for the partitions.
func convert[From, To any](list []From, f func(*From) To) []To {
	if list == nil {
		return nil
	}
	converted := make([]To, len(list))
	for i := range list {
		converted[i] = f(&list[i])
	}
	return converted
}

func (t *Table) record() *tableRecord {
	return &tableRecord{Members: convert(t.Rows, (*Row).record), Maps: t.Maps}
}

func (t *tableRecord) table() *Table {
	return &Table{Rows: convert(t.Members, (*memberRecord).row), Maps: t.Maps}
}

func (r *Row) record() memberRecord {
	return memberRecord{
		ID:          r.NodeID,
		IsVoter:     r.IsVoter(),
		IsLeader:    r.Role == monitor.RoleLeader,
		State:       r.State,
		Release:     r.Version,
		Protocol:    r.Protocol,
		Zone:        r.Zone,
		Aliases:     r.Aliases,
		Durable:     r.Durable,
		Budget:      r.BudgetBytes,
		Used:        r.UsedBytes,
		Health:      r.Health,
		Error:       r.Error,
		SlowReason:  r.SlowReason,
		BadLink:     r.BadLink,
		DelaysCalls: r.DelaysCalls,
		Silence:     r.Silence,
		ClockOffset: r.ClockOffset,
		Index:       r.Index,
		Lag:         r.Lag,
		LagEntries:  r.LagEntries,
		Stats:       r.Stats,
		Mismatches:  r.Mismatches,
	}
}

func (m *memberRecord) row() Row {
	role := monitor.RoleNonVoter
	if m.IsLeader {
		role = monitor.RoleLeader
	} else if m.IsVoter {
		role = monitor.RoleFollower
	}
	return Row{
		NodeID:      m.ID,
		Address:     transport.TrimIncarnation(m.ID),
		Role:        role,
		State:       m.State,
		Version:     m.Release,
		BudgetBytes: m.Budget,
		UsedBytes:   m.Used,
		Durable:     m.Durable,
		Error:       m.Error,
		ClockOffset: m.ClockOffset,
		Lag:         m.Lag,
		LagEntries:  m.LagEntries,
		Protocol:    m.Protocol,
		Zone:        m.Zone,
		Aliases:     m.Aliases,
		Health:      m.Health,
		SlowReason:  m.SlowReason,
		BadLink:     m.BadLink,
		DelaysCalls: m.DelaysCalls,
		Silence:     m.Silence,
		Index:       m.Index,
		Stats:       m.Stats,
		Mismatches:  m.Mismatches,
	}
}

// recordOfPartition and partition convert between the two struct types directly. The conversions stop
// compiling if monitor.Partition changes, so that no field is lost by accident.

func recordOfPartition(p *monitor.Partition) partitionRecord { return partitionRecord(*p) }

func (p *partitionRecord) partition() monitor.Partition { return monitor.Partition(*p) }

// SetProblems sets the node's problems, dropping their node IDs.
func (s *Stats) SetProblems(problems []monitor.Problem) {
	s.Problems = convert(problems, func(p *monitor.Problem) Problem { return Problem{p.Name, p.Text, p.Severe} })
}

// PublicProblems returns the node's problems, without node IDs.
func (s *Stats) PublicProblems() []monitor.Problem {
	return convert(s.Problems, func(p *Problem) monitor.Problem {
		return monitor.Problem{Name: p.Name, Text: p.Text, Severe: p.Severe}
	})
}
