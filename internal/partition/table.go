package partition

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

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
	// Fewest is the minimum number of partitions.
	Fewest = 8
	// Most is the maximum number of partitions. Each partition has its own log. With more logs,
	// fewer writes share a log entry, so a write takes more CPU time.
	Most = health.MaxPartitions
	// fewNodes is the size of the largest cluster that begins with the fewest partitions, unless
	// the user has chosen a number. A larger one begins with the most.
	fewNodes = 7
	// maxMessage is the maximum size of a request or a response.
	maxMessage = 256 << 10
	// MaxCopies is the maximum number of copies of a partition.
	MaxCopies = 5
)

// tableName is the name of the map with the placement table. The names of users' maps do not begin
// with a zero byte.
const tableName = "\x00partitions"

// emptyAt returns the place in the log at which a partition begins without entries. The indexes of
// a partition never begin again: a reader that has seen the lost entries waits for no index that
// never comes, and an old replica is behind everything that is new.
func emptyAt(generation uint64) protocol.LogPosition {
	return protocol.LogPosition{Term: 1, Index: generation << 40}
}

// table says who holds the partitions.
type table struct {
	ReplicationFactor int    `msgpack:"replicationFactor"` // that the user wants of each partition
	Rows              []row  `msgpack:"partitions"`
	Replicated        limits `msgpack:"replicated"` // of the replicated maps, whose Share is fixed, without MaxLogEntry
}

// row is the row of one partition.
type row struct {
	placement.Row
	Cluster   transport.ClusterID `msgpack:"cluster"`  // in which the voters have their IDs
	Retained  bool                `msgpack:"retained"` // the entries come from a former cluster
	Limits    limits              `msgpack:"limits"`
	Used      int64               `msgpack:"used"`      // approximate bytes, until a replica reports to a new leader
	Started   bool                `msgpack:"started"`   // a voter without files has lost them, see look.setBegun
	LossCount int                 `msgpack:"lossCount"` // how often all replicas were lost, and it restarted empty
	LostAt    time.Time           `msgpack:"lostAt"`    // when that last happened
}

// A copy belongs to one process: its server ID, and a number. Without a data directory, each
// process chooses another number.

// holderID returns the ID under which a process is in the table.
func holderID(server raft.ServerID, process transport.Incarnation) string {
	return string(server) + "#" + process.String()
}

// keepsFiles reports whether a process has a data directory, so that the next process of the node
// goes on with its copies.
func keepsFiles(holder string) bool {
	_, incarnation, err := addressOf(holder)
	return err == nil && strings.HasSuffix(holder, "#"+incarnation.String())
}

// serverOf returns the server ID of a process.
func serverOf(holder string) raft.ServerID {
	server, _, _ := strings.Cut(holder, "#")
	return raft.ServerID(server)
}

// addressOf returns the address and the incarnation of a process.
func addressOf(holder string) (addr string, incarnation transport.Incarnation, err error) {
	return transport.SplitAddress(raft.ServerAddress(serverOf(holder)))
}

// isEmpty reports whether the generation begins without entries.
func (r *row) isEmpty() bool { return r.Start == emptyAt(r.Epoch) }

// tableMap is the record in the home group that has the table.
type tableMap struct {
	*group.Record
	home    *group.Group
	changed <-chan struct{}
	last    atomic.Pointer[accepted] // nil: none yet
	refused atomic.Pointer[error]    // why this node cannot use the newest table; nil: it can
}

// newTableMap returns the record. It has a deadline that never comes. While the home group has
// deadlines, its leader stamps the time every second, and the deadlines of all partitions go by
// that time.
func newTableMap(home *group.Group) *tableMap {
	ttl := command.TTL{Nanoseconds: math.MaxInt64 / 2, Explicit: true}
	record := home.Record(tableName, ttl)
	return &tableMap{Record: record, home: home, changed: record.Watch()}
}

// accepted is the last table that this process could use.
type accepted struct {
	*table
	cluster transport.ClusterID
}

// load returns the table as this node knows it, with its version. It returns nil if there is none.
//
// A member with a fault may have led the cluster, and have written a table that would make all
// nodes fail. If this node cannot use the newest table, load returns an error, and the last table
// of the same cluster that it could use.
func (m *tableMap) load() (*table, uint64, error) {
	cluster := transport.ClusterID(0) // first, or the table of a former cluster could count for the next one
	if r := m.home.Replica(); r != nil {
		cluster = r.Cluster()
	}
	b, version := m.Load()
	if version == 0 {
		m.refused.Store(nil)
		return nil, 0, nil
	}
	last, t := m.last.Load(), new(table)
	err := value.Unmarshal(b, maxMessage, t)
	if err == nil {
		err = t.check()
	}
	// this process would look for keys in other partitions than the others
	if err == nil && last != nil && last.cluster == cluster && len(last.Rows) != len(t.Rows) {
		err = fmt.Errorf("it has %d partitions, and this process knows %d: restart the process", len(t.Rows),
			len(last.Rows))
	}
	if err == nil {
		m.last.Store(&accepted{t, cluster})
		m.refused.Store(nil)
		return t, version, nil
	}
	err = fmt.Errorf("the placement table cannot be used: %w", err)
	m.refused.Store(&err)
	if last != nil && last.cluster == cluster {
		return last.table, version, err
	}
	return nil, version, err
}

const (
	// maxGeneration keeps the places in the log within their range, see emptyAt.
	maxGeneration = 1 << 22
	// maxTerm and maxIndex are those of valid messages between Raft nodes, see internal/raft/raftrpc.
	// Raft goes on counting from there.
	maxTerm  = 1 << 48
	maxIndex = 1 << 62
)

// check returns an error if this node cannot go by the table.
func (t *table) check() error {
	if t.ReplicationFactor < 1 || t.ReplicationFactor > MaxCopies || len(t.Rows) == 0 || len(t.Rows) > Most {
		return fmt.Errorf("%d partitions with %d copies each", len(t.Rows), t.ReplicationFactor)
	}
	if !t.Replicated.isValid() {
		return fmt.Errorf("limits %v for the replicated maps", t.Replicated)
	}
	for i := range t.Rows {
		if err := t.Rows[i].check(); err != nil {
			return fmt.Errorf("partition %d: %w", i, err)
		}
	}
	return nil
}

func (r *row) check() error {
	if r.Epoch < 1 || r.Epoch > maxGeneration || r.Start.Term > maxTerm || r.Start.Index > maxIndex ||
		r.LossCount < 0 || !r.Limits.isValid() || !isDate(r.LostAt) {
		return fmt.Errorf("generation %d begins at %v, with the limits %v", r.Epoch, r.Start, r.Limits)
	}
	if len(r.Voters) == 0 || len(r.Voters) > MaxCopies {
		return fmt.Errorf("%d voters", len(r.Voters))
	}
	for i, v := range r.Voters {
		addr, _, err := addressOf(v)
		if err == nil && addr != "" { // a node without a port has none
			err = transport.CheckAddress(addr)
		}
		if err != nil || slices.Contains(r.Voters[:i], v) {
			return fmt.Errorf("the voters %q", r.Voters)
		}
	}
	return nil
}

// isDate reports whether a time can be written as JSON.
func isDate(t time.Time) bool {
	year := t.UTC().Year()
	return year > 0 && year < 9999 // in every time zone
}

// errTableChanged is returned if another home leader has written the table meanwhile.
var errTableChanged = errors.New("the placement table has changed meanwhile")

// store replaces the table if it still has a version.
func (m *tableMap) store(ctx context.Context, old uint64, t *table) error {
	b, err := value.Marshal(t)
	if err != nil {
		return err
	}
	replaced, err := m.Replace(ctx, old, b)
	if err != nil {
		return fmt.Errorf("writing the placement table: %w", err)
	}
	if !replaced {
		return errTableChanged
	}
	return nil
}

// limits bounds the memory of a partition on each node.
type limits struct {
	Entries     int64 `msgpack:"entries"`     // in bytes
	MaxLogEntry int64 `msgpack:"maxLogEntry"` // the size of the largest log entry
	CanGrow     bool  `msgpack:"canGrow"`     // the partition can get more for its entries
	// the same for the entries that are never evicted
	Share        int64 `msgpack:"share"`
	CanGrowShare bool  `msgpack:"canGrowShare"`
}

func (l limits) isValid() bool {
	return min(l.Entries, l.Share, l.MaxLogEntry) >= 0 && max(l.Entries, l.Share) <= 4*placement.MaxBytes
}

// isHeldBy reports whether a voter has the server ID of a node.
func (r *row) isHeldBy(node string) bool {
	return slices.ContainsFunc(r.Voters, func(v string) bool { return serverOf(v) == serverOf(node) })
}

// isVoter reports whether a node has a vote in a generation.
func (r *row) isVoter(node string) bool { return slices.Contains(r.Voters, node) }

// isFormer reports whether the row names the processes of a former cluster.
func (r *row) isFormer(m *membership.Member) bool {
	return r.Cluster != 0 && r.Cluster != m.Home().Cluster()
}

// holders returns the nodes that hold each partition, or shall hold it. want may be nil.
func (t *table) holders(want [][]string) (holders [][]string) {
	for i, r := range t.Rows {
		if holders = append(holders, r.Voters); want != nil {
			holders[i] = slices.Concat(r.Voters, want[i])
		}
	}
	return holders
}
