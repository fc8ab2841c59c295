// Package health detects slow and dead members. Once a second, the leader of the metadata group
// sends each member the [Table] of all members, and the member responds with its [Report], so every
// node can describe the whole cluster. The transcripts in testdata show examples.
package health

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/inelpandzic/imdgo/forward"
	"github.com/inelpandzic/imdgo/internal/encoding/value"
	"github.com/inelpandzic/imdgo/internal/raft/group"
	"github.com/inelpandzic/imdgo/internal/telemetry/eventlog"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
	"github.com/inelpandzic/imdgo/monitor"
)

// maxEventBytes is the approximate size limit for the events in one message.
const maxEventBytes = 64 << 10

// MetadataGroup is this node's replica of the metadata group. [group.Replica] implements it.
type MetadataGroup interface {
	Context() context.Context
	ID() transport.NodeID
	Servers() group.Servers
	Leader() (forward.Leader, bool)
	Progress() group.Progress
	MatchIndex(transport.NodeID) uint64
	Age(index uint64) time.Duration
}

// Pool holds the connections to other nodes. [rpc.Pool] implements it.
type Pool interface {
	Call(ctx context.Context, addr string, to rpc.Recipient, body rpc.Body) ([]byte, error)
	FramesReceived(addr string) (frames uint64, from transport.Incarnation)
	Identify(ctx context.Context, addr string) (transport.Incarnation, error)
}

// Process supplies the statistics and events for this node's report.
type Process interface {
	// Stats returns the statistics for the console, or nil if there are none yet.
	Stats() *Stats
	// ReplicaStats describes the node's partition replicas. The first call reserves a share of the node's
	// memory budget for partitions.
	ReplicaStats() ReplicaStats
	// DiskWait returns how long the current disk write has taken, or 0 if the disk is idle, and how long
	// the metadata group's last write took.
	DiskWait() (now, last time.Duration)
	EventLog() *eventlog.Log
}

// Config connects a [Tracker] to the rest of the node.
type Config struct {
	Metadata MetadataGroup
	Pool     Pool
	Reporter Process
	// MemberInfo describes this node as a member.
	MemberInfo func() MemberInfo
	// OnReport is called on the leader for each report that it receives.
	OnReport func(transport.NodeID, MemberInfo)
	// OnHealthChange is called on the leader when the members or their health change.
	OnHealthChange func()
	// OnPartitionLeaderChange is called just before the leaders in [Tracker.Partitions] change. It may be
	// nil.
	OnPartitionLeaderChange func()
	// Campaign starts an election with this node as the candidate. It is called when a slow leader asks this
	// node to take over.
	Campaign func()
	// Now returns the wall clock time.
	Now func() time.Time
	// Fail is called with the panic of a background goroutine. It must stop the node.
	Fail func(error)
	Log  hclog.Logger
}

// Tracker tracks the health of all members. A node creates a new Tracker whenever it rejoins under a new
// identity.
type Tracker struct {
	cfg        Config
	pings      peerPings
	table      atomic.Pointer[Table]
	partitions atomic.Pointer[[]monitor.Partition]
	leadership atomic.Pointer[leadership] // nil unless this node leads
}

// New returns a [Tracker] with an empty table.
func New(cfg Config) *Tracker {
	tr := &Tracker{cfg: cfg, pings: peerPings{pool: cfg.Pool}}
	tr.table.Store(new(Table))
	tr.partitions.Store(new([]monitor.Partition))
	return tr
}

// Serve registers the handlers for the leader's requests.
func (tr *Tracker) Serve(pool *rpc.Pool) {
	pool.Handle(0, rpc.KindHealthReport, tr.serve)
	pool.Handle(0, rpc.KindHealthPing, tr.servePing)
}

// Table returns the leader's view of the members, or this node's own view if it knows no leader. The caller
// must not modify the table.
func (tr *Tracker) Table() *Table {
	if l := tr.leadership.Load(); l != nil {
		return l.newTable()
	}
	t := tr.table.Load()
	servers := tr.cfg.Metadata.Servers()
	if len(t.Rows) == 0 && len(servers) == 1 && servers.Contains(tr.cfg.Metadata.ID()) {
		return (&leadership{Tracker: tr, previousTable: t}).newTable() // a single node is ready before Lead starts
	}
	return t
}

// Avoids reports whether this node should avoid its link to member id: this node is marked slow, and that
// member is at the other end of a bad link.
func (tr *Tracker) Avoids(id transport.NodeID) bool {
	t := tr.table.Load()
	return !tr.IsLeading() && t.Row(id).BadLink && t.Row(tr.cfg.Metadata.ID()).Health == Slow
}

// Partitions returns the leader's latest view of the partitions.
func (tr *Tracker) Partitions() []monitor.Partition { return *tr.partitions.Load() }

// SetPartitions replaces the partitions, and reports whether their leaders changed. The leader
// sends them to the members with its next request.
func (tr *Tracker) SetPartitions(all []monitor.Partition) (newLeaders bool) {
	newLeaders = !slices.EqualFunc(tr.Partitions(), all, func(a, b monitor.Partition) bool {
		return a.Leader == b.Leader
	})
	if newLeaders && tr.cfg.OnPartitionLeaderChange != nil {
		tr.cfg.OnPartitionLeaderChange()
	}
	tr.partitions.Store(&all)
	return newLeaders
}

// isFromLeader reports whether a request was sent by this node's leader.
func (tr *Tracker) isFromLeader(from rpc.Sender) bool {
	leader, ok := tr.cfg.Metadata.Leader()
	return ok && leader.Addr == from.Addr && leader.Incarnation == from.Incarnation
}

// serve handles a report request. A new leader's request may arrive before this node learns of the
// election, so it responds to any member. It adopts the table and partitions in the request only if the
// sender is the leader that it knows.
func (tr *Tracker) serve(in *rpc.Incoming, mayWait bool) bool {
	if !mayWait {
		return false
	}
	var q reportRequest
	switch err := decode(in.Body, &q); {
	case err != nil:
		in.Reject(rpc.Failed, err)
		return true
	case tr.isFromLeader(in.Sender):
		tr.apply(&q)
	case !tr.cfg.Metadata.Servers().Contains(in.ID()):
		in.Reject(rpc.Failed, errors.New("only members may request a health report"))
		return true
	}
	reply(in, tr.report(&q))
	return true
}

func reply[T any](in *rpc.Incoming, message *T) {
	b, _ := value.Marshal(message) // plain data; the leader would reject an empty response anyway
	in.Respond(b, true)
}

// apply adopts the state in the leader's request.
func (tr *Tracker) apply(q *reportRequest) {
	if q.Table != nil {
		t := q.Table.table()
		if len(t.Rows) == 0 {
			last := tr.table.Load()
			t = &Table{Rows: slices.Clone(last.Rows), Maps: last.Maps}
		}
		tr.table.Store(t.setLastSeen())
	}
	if q.Partitions != nil {
		tr.SetPartitions(convert(q.Partitions, (*partitionRecord).partition))
	}
	tr.cfg.Reporter.EventLog().Merge(q.Events)
	if q.TakeOver {
		tr.cfg.Campaign()
	}
}

// report builds this node's report.
func (tr *Tracker) report(q *reportRequest) *Report {
	p := tr.cfg.Reporter
	report := &Report{KnownEvents: p.EventLog().Known(), WallClock: tr.cfg.Now().UnixNano()}
	if q.Partitioned {
		report.Partitions = p.ReplicaStats()
	}
	if q.Table != nil {
		report.Stats = p.Stats()
		report.Events = p.EventLog().Missing(q.KnownEvents, maxEventBytes)
	}
	report.MemberInfo = tr.cfg.MemberInfo() // after ReplicaStats, which can lower the budget
	return report
}

// servePing reports this node's disk latency and slow peers to the leader. If the ping carries a body, this
// node then pings the other followers, because partitions depend on the links between all nodes.
func (tr *Tracker) servePing(in *rpc.Incoming, mayWait bool) bool {
	if !mayWait {
		return false
	}
	diskWait, lastWrite := tr.cfg.Reporter.DiskWait()
	if !tr.isFromLeader(in.Sender) {
		// Report the disk latency even to a sender that is not the known leader. While Raft is blocked on
		// the disk, this node does not learn of a new leader, which would otherwise consider the disk fast
		// and assign partitions to this node.
		reply(in, &pingResponse{DiskWait: diskWait, LastWrite: lastWrite})
		return true
	}
	var others []transport.NodeID
	if len(in.Body) > 0 {
		others = slices.DeleteFunc(tr.cfg.Metadata.Servers().IDs(), func(id transport.NodeID) bool {
			return id == in.ID() || id == tr.cfg.Metadata.ID()
		})
	}
	reply(in, &pingResponse{DiskWait: diskWait, LastWrite: lastWrite, SlowPeers: tr.pings.update(others)})
	tr.pings.send(tr.cfg.Metadata.Context())
	return true
}

// UpdateLeaderless rebuilds the table on a node that knows no leader. status returns the outcome of polling an
// address.
func (tr *Tracker) UpdateLeaderless(status func(addr string) (transport.Incarnation, MemberInfo, error)) {
	previous := tr.table.Load()
	t := &Table{Maps: previous.Maps}
	servers := tr.cfg.Metadata.Servers()
	for _, id := range servers.IDs() {
		row := previous.Row(id)
		setAddressAndRole(&row, servers)
		row.Health = Healthy
		row.Error = ""
		row.SlowReason = ""
		row.State = ""
		row.Stats = Stats{}
		current, info, err := status(id.Name())
		switch {
		case id == tr.cfg.Metadata.ID():
			row.Silence = 0
			row.update(tr.cfg.MemberInfo(), tr.cfg.Reporter.Stats())
		case err == nil && current == id.Incarnation():
			row.Silence = 0
			row.update(info, nil)
		default:
			row.Health = Suspect
			row.Error = cmp.Or(err, errRestarted).Error()
			row.Silence = time.Since(cmp.Or(row.LastSeen, time.Now()))
			row.Mismatches = nil
		}
		t.Rows = append(t.Rows, row)
	}
	tr.table.Store(t.setLastSeen())
}

// setAddressAndRole sets the address and the role in a member's row.
func setAddressAndRole(row *Row, servers group.Servers) {
	id := row.ID()
	row.Address = id.Name()
	row.Role = monitor.RoleNonVoter
	if servers.IsVoter(id) {
		row.Role = monitor.RoleFollower
	}
}
