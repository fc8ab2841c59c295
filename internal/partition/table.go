package partition

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
	"github.com/inelpandzic/imdgo/internal/encoding/value"
	"github.com/inelpandzic/imdgo/internal/membership"
	"github.com/inelpandzic/imdgo/internal/membership/health"
	"github.com/inelpandzic/imdgo/internal/placement"
	"github.com/inelpandzic/imdgo/internal/raft/group"
	"github.com/inelpandzic/imdgo/internal/transport"
)

const (
	// MinCount is the minimum number of partitions.
	MinCount = 8
	// MaxCount is the maximum number of partitions. Each partition keeps its own log, and with more logs fewer
	// writes share a log entry, so each write costs more CPU time.
	MaxCount = health.MaxPartitions
	// maxSmallCluster is the size of the largest cluster that defaults to the minimum number of partitions.
	// Larger clusters default to the maximum.
	maxSmallCluster = 7
	// maxMessageSize is the maximum size of a request or a response.
	maxMessageSize = 256 << 10
	// MaxReplicationFactor is the maximum number of replicas of a partition.
	MaxReplicationFactor = 5
)

// tableName names the map that stores the placement table. Users' map names cannot start with a zero byte.
const tableName = "\x00partitions"

// emptyStart returns the log position at which an epoch (one Raft group for a partition) starts if it
// inherits no data. The index is higher than any index of an earlier epoch. A reader that has observed an
// earlier epoch's index therefore does not wait forever for the new log to reach it, and an old replica never
// looks more recent than a new one.
func emptyStart(epoch uint64) protocol.LogPosition {
	return protocol.LogPosition{Term: 1, Index: epoch << 40}
}

// processID identifies a node's process in the placement table, and wherever this package refers to a holder of
// replicas.
type processID = placement.ProcessID

// placementTable assigns the partitions to nodes.
type placementTable struct {
	ReplicationFactor int   `msgpack:"replicationFactor"` // as configured
	Rows              []row `msgpack:"partitions"`
	// Replicated holds the limits of the replicated maps. For them, Share is their guaranteed share of the
	// memory, and MaxLogEntry is unused.
	Replicated limits `msgpack:"replicated"`
}

// row is one partition's entry in the placement table.
type row struct {
	placement.Row
	Cluster   transport.ClusterID `msgpack:"cluster"`  // the cluster that the voters' IDs belong to
	Retained  bool                `msgpack:"retained"` // the data was retained from a previous cluster
	Limits    limits              `msgpack:"limits"`
	Used      int64               `msgpack:"used"`      // approximate size in bytes, until a replica reports
	Started   bool                `msgpack:"started"`   // the epoch has had a leader; see markStarted
	LossCount int                 `msgpack:"lossCount"` // how often the partition lost its data and was reset
	LostAt    time.Time           `msgpack:"lostAt"`    // when that last happened
}

// startsEmpty reports whether the epoch starts without entries.
func (r *row) startsEmpty() bool { return r.Start == emptyStart(r.Epoch) }

// tableStore reads and writes the metadata group's record that holds the placement table.
type tableStore struct {
	*group.Record
	metadata *group.Group
	changed  <-chan struct{}
	last     atomic.Pointer[acceptedTable] // nil until a table is accepted
	lastErr  atomic.Pointer[error]         // why the newest table is unusable, or nil
}

// newTableStore returns a tableStore. It gives the table's record a TTL that never runs out. The metadata
// group appends a timestamp to its log every second only while one of its cache entries has a TTL, and all
// partitions need those timestamps to expire their own entries.
func newTableStore(metadata *group.Group) *tableStore {
	ttl := command.TTL{Nanoseconds: math.MaxInt64 / 2, Explicit: true}
	record := metadata.Record(tableName, ttl)
	return &tableStore{Record: record, metadata: metadata, changed: record.Watch()}
}

// acceptedTable is the last table that passed validation.
type acceptedTable struct {
	*placementTable
	cluster transport.ClusterID
}

// load returns the local placement table and its version, or nil if there is none.
//
// A faulty leader may have written a table that would crash every node. If the newest table is unusable,
// load returns an error along with the same cluster's last usable table.
func (s *tableStore) load() (*placementTable, uint64, error) {
	cluster := transport.ClusterID(0) // read before the table, or an old table could be attributed to a new cluster
	if r := s.metadata.Replica(); r != nil {
		cluster = r.Cluster()
	}
	b, version := s.Load()
	if version == 0 {
		s.lastErr.Store(nil)
		return nil, 0, nil
	}
	last := s.last.Load()
	sameCluster := last != nil && last.cluster == cluster
	t := new(placementTable)
	err := value.Unmarshal(b, maxMessageSize, t)
	if err == nil {
		err = t.validate()
	}
	// Reject a change of the partition count within a cluster: this process would route keys differently from
	// the other nodes.
	if err == nil && sameCluster && len(last.Rows) != len(t.Rows) {
		err = fmt.Errorf("partition count is %d, but this process uses %d: restart the process", len(t.Rows),
			len(last.Rows))
	}
	if err == nil {
		s.last.Store(&acceptedTable{t, cluster})
		s.lastErr.Store(nil)
		return t, version, nil
	}
	err = fmt.Errorf("invalid placement table: %w", err)
	s.lastErr.Store(&err)
	if sameCluster {
		return last.placementTable, version, err
	}
	return nil, version, err
}

const (
	// maxEpoch keeps log indexes in range; see emptyStart.
	maxEpoch = 1 << 22
	// maxTerm and maxIndex bound an epoch's start position. They match the bounds on Raft messages, since
	// the epoch's terms and indexes continue from there; see internal/raft/raftrpc.
	maxTerm  = 1 << 48
	maxIndex = 1 << 62
)

// validate returns an error if the table is unusable.
func (t *placementTable) validate() error {
	validFactor := t.ReplicationFactor >= 1 && t.ReplicationFactor <= MaxReplicationFactor
	validCount := len(t.Rows) >= 1 && len(t.Rows) <= MaxCount
	if !validFactor || !validCount {
		return fmt.Errorf("partition count %d or replication factor %d out of range", len(t.Rows), t.ReplicationFactor)
	}
	if !t.Replicated.isValid() {
		return fmt.Errorf("invalid limits %v for replicated maps", t.Replicated)
	}
	for i := range t.Rows {
		if err := t.Rows[i].validate(); err != nil {
			return fmt.Errorf("partition %d: %w", i, err)
		}
	}
	return nil
}

func (r *row) validate() error {
	validEpoch := r.Epoch >= 1 && r.Epoch <= maxEpoch
	validPosition := validEpoch && r.Start.Term <= maxTerm && r.Start.Index <= maxIndex
	validLoss := r.LossCount >= 0 && isValidTime(r.LostAt)
	if !validPosition || !validLoss || !r.Limits.isValid() {
		return fmt.Errorf("field out of range in epoch %d (start %v, limits %v)", r.Epoch, r.Start, r.Limits)
	}
	if len(r.Voters) == 0 || len(r.Voters) > MaxReplicationFactor {
		return fmt.Errorf("invalid number of voters: %d", len(r.Voters))
	}
	for i, v := range r.Voters {
		addr, _, err := v.Node().Split()
		if err == nil && addr != "" { // empty for a node without a port
			err = transport.CheckAddress(addr)
		}
		if err != nil || slices.Contains(r.Voters[:i], v) {
			return fmt.Errorf("invalid or duplicate voter in %q", r.Voters)
		}
	}
	return nil
}

// isValidTime reports whether t can be encoded as JSON.
func isValidTime(t time.Time) bool {
	year := t.UTC().Year()
	return year > 0 && year < 9999 // in every time zone
}

// errTableChanged is returned if another metadata leader wrote the table first.
var errTableChanged = errors.New("placement table changed concurrently")

// store replaces the table if its current version equals old.
func (s *tableStore) store(ctx context.Context, old uint64, t *placementTable) error {
	b, err := value.Marshal(t)
	if err != nil {
		return err
	}
	replaced, err := s.Replace(ctx, old, b)
	if err != nil {
		return fmt.Errorf("writing placement table: %w", err)
	}
	if !replaced {
		return errTableChanged
	}
	return nil
}

// limits bounds the memory of a partition on each node.
type limits struct {
	Entries     int64 `msgpack:"entries"`     // limit for the cache entries, in bytes
	MaxLogEntry int64 `msgpack:"maxLogEntry"` // the size of the largest log entry
	CanGrow     bool  `msgpack:"canGrow"`     // Entries can still be raised
	// Share and CanGrowShare are like Entries and CanGrow, but apply to pinned (non-evictable) entries.
	Share        int64 `msgpack:"share"`
	CanGrowShare bool  `msgpack:"canGrowShare"`
}

func (l limits) isValid() bool {
	return min(l.Entries, l.Share, l.MaxLogEntry) >= 0 && max(l.Entries, l.Share) <= 4*placement.MaxBytes
}

// hasVoterOn reports whether any voter runs on node.
func (r *row) hasVoterOn(node transport.NodeID) bool {
	return slices.ContainsFunc(r.Voters, func(v processID) bool { return v.Node() == node })
}

// isVoter reports whether node is a voter in this epoch.
func (r *row) isVoter(node processID) bool { return slices.Contains(r.Voters, node) }

// isPreviousCluster reports whether the row's voters belong to a previous cluster.
func (r *row) isPreviousCluster(m *membership.Member) bool {
	return r.Cluster != 0 && r.Cluster != m.Metadata().Cluster()
}

// replicaNodes returns, for each partition, its voters followed by its desired nodes from want. want may be
// nil.
func (t *placementTable) replicaNodes(want [][]processID) (replicaNodes [][]processID) {
	for i, r := range t.Rows {
		replicaNodes = append(replicaNodes, r.Voters)
		if want != nil {
			replicaNodes[i] = slices.Concat(r.Voters, want[i])
		}
	}
	return replicaNodes
}

// voter returns the voter to try after the given number of rejections. It skips a voter that this node
// cannot reach, since the request would hang instead of being rejected. If that voter is the leader, the
// coordinator moves the leadership elsewhere; see [clusterView.badLinkNodes].
func (r *row) voter(m *membership.Member, rejections int) processID {
	first := r.Voters[0]
	v := r.Voters[rejections%len(r.Voters)]
	if v == first || m == nil {
		return v
	}
	if m.Health.Avoids(v.Node()) && !m.Health.Avoids(first.Node()) {
		return first
	}
	return v
}
