package group

import (
	"math"
	"time"

	"github.com/inelpandzic/imdgo/forward"
	"github.com/inelpandzic/imdgo/internal/clock"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/memory"
	"github.com/inelpandzic/imdgo/internal/raft/datadir"
	"github.com/inelpandzic/imdgo/internal/raft/proposer"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
)

// MetadataConfig configures the metadata group.
type MetadataConfig struct {
	Config
	// Dir is the data directory, or nil if everything is kept in memory.
	Dir *datadir.Dir
	// Source is the local time source.
	Source clock.Source
	// NoQuorum is [forward.Config.NoQuorum] for the writes of all groups.
	NoQuorum func() error
}

// NewMetadata returns the metadata group of a process, without a replica.
func NewMetadata(cfg MetadataConfig) *Group {
	g := &Group{Origin: uint64(transport.NewIncarnation()), dir: cfg.Dir, noQuorum: cfg.NoQuorum}
	g.metadata = g
	g.init(cfg.Config, &metadataRole{group: g})
	g.Clock = clock.New(cfg.Source, clock.Hooks{
		OnKnown:  func() { g.Writes.ClockKnown() },
		OnRewind: g.State.ChangeLogs.Resync,
		Fail:     cfg.Panicked,
	})
	g.Writes = forward.NewQueue(forward.Config{
		Clock:        g.Clock,
		Timeout:      cfg.Timeout,
		MaxEntrySize: g.role.maxEntrySize,
		NoQuorum:     cfg.NoQuorum,
		Metrics:      g.cfg.Metrics,
		Fail:         cfg.Panicked,
	})
	g.sender = forward.NewSender(g.Writes, g.KnownLeader, nil)
	return g
}

// addPartition registers a partition group with the metadata group g.
func (g *Group) addPartition(p *Group) {
	g.partitionsMu.Lock()
	defer g.partitionsMu.Unlock()
	g.partitions = append(g.partitions, p)
}

// partitionGroups returns the groups that addPartition has registered. The caller must not modify the slice.
func (g *Group) partitionGroups() []*Group {
	g.partitionsMu.Lock()
	defer g.partitionsMu.Unlock()
	return g.partitions
}

// metadataRole is the [role] of the metadata group, which spans all members and holds the replicated maps. It is an
// ordinary Raft group, and it keeps the cluster time. See [partitionRole] for the differences.
type metadataRole struct {
	group *Group
}

func (m *metadataRole) lastContact() time.Time {
	r := m.group.Replica()
	if r == nil {
		return time.Time{}
	}
	asFollower := r.rpc.LastAppend()
	asLeader := r.quorumContact()
	if asFollower.After(asLeader) {
		return asFollower
	}
	return asLeader
}

// maxEntrySize returns the smallest [memory.Budget.LogLimit] in the cluster if the log is in memory, because every
// member must be able to store the entry.
func (m *metadataRole) maxEntrySize() int64 {
	if m.group.dir != nil {
		return math.MaxInt64
	}
	return min(m.group.budget.Load().LogLimit, memory.LogLimitFor(m.group.State.Share()))
}

func (m *metadataRole) maxSnapshotSize() int64 { return m.group.Budget().Total }

func (*metadataRole) receive(req *rpc.Incoming, submit forward.Submit) { forward.Receive(req, submit) }

// deliver passes the results of this process's own operations to their callers.
func (m *metadataRole) deliver(origin, firstSeq uint64, results []command.Result, timestamp int64) {
	if origin == m.group.Origin {
		m.group.Writes.Applied(firstSeq, results, timestamp)
	}
}

// NextTimestamp implements [proposer.Role]. It advances the clock.
func (m *metadataRole) NextTimestamp(applied int64) int64 {
	return m.group.Clock.NextTimestamp(applied)
}

// TimestampDue implements [proposer.Role].
func (*metadataRole) TimestampDue(last int64) int64 { return last + proposer.TimestampInterval }

// ExpiryGroups implements [proposer.Role].
func (*metadataRole) ExpiryGroups() int { return 1 }

// AwaitsCommit implements [proposer.Role]. A follower learns its results by applying the batch.
func (m *metadataRole) AwaitsCommit(origin uint64) bool { return origin != m.group.Origin }

// CommitNoticeDelay implements [proposer.Role].
func (*metadataRole) CommitNoticeDelay() time.Duration { return 0 }

func (*metadataRole) nextProtocolVersion(_, proposed uint8, _ int64) uint8 { return proposed }
