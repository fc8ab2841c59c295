package imdgo

import (
	"cmp"
	"strings"
	"time"

	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/monitor"
)

// Stats describes a cache at one moment, between two batches of writes. The counters cover only
// this node, since the start of its process. Hits and Misses may be slightly newer than the other
// fields.
type Stats struct {
	ClusterName string // see [WithClusterName]
	// the node's original address, plus a number that changes when the node joins again.
	// [monitor.Member] has the present address
	NodeID string
	Role   monitor.Role
	Leader string // the NodeID of the leader, empty if none is known
	Term   uint64 // the term of Raft
	// AppliedIndex is the index of the last log entry that this node has applied. It includes every
	// write that has returned on this node. If the node drops its entries to receive a full copy,
	// the index is 0 until the copy is complete, see [WithMemoryPercent].
	AppliedIndex uint64
	// Entries is the number of entries in all maps. An expired entry counts until it leaves memory.
	Entries int
	// UsedBytes is the memory of everything that the cache keeps: entries with their index,
	// decoded values, Raft's log if there is no data directory, old values that a snapshot still
	// needs, and a state that this node is receiving.
	UsedBytes int64
	// BudgetBytes is the present limit for UsedBytes. It follows from the smallest memory
	// budget in the cluster, so it can be lower than this node's own budget.
	BudgetBytes int64
	// BudgetNodeID is the NodeID of the node with the smallest memory budget, empty if none is known.
	BudgetNodeID string
	// WithoutDataDir is the NodeID of a member without a data directory, if other members have one.
	// It is empty if all members have a data directory, or if none has. See [WithDataDir].
	WithoutDataDir string
	// QuorumLost is the time at which this node noticed that there can be no leader, because too
	// many voters are missing. It is zero if enough voters answer. Writes wait until the missing
	// voters return, or until [Cluster.Recover].
	QuorumLost time.Time
	// While the quorum is lost, MissingVoters has the NodeIDs of the unreachable voters, separated
	// by spaces. [Cluster.Members] says since when each is missing.
	MissingVoters string
	// LogBytes is the size of Raft's log. With a data directory, the log is on disk, and is not a
	// part of UsedBytes.
	LogBytes int64
	// DecodedBytes is the estimated size of the decoded values that this node keeps, so that the
	// next Get need not decode them. It is a part of UsedBytes.
	DecodedBytes    int64
	Hits            uint64 // reads on this node that found an entry
	Misses          uint64 // reads on this node that found no entry
	Evictions       uint64 // entries that were removed to make room
	Expirations     uint64 // entries that were removed because their deadline had passed
	LoadStoreErrors uint64 // values that GetOrLoad has loaded and could not store
	// RefusedConnections counts the connections with other nodes that failed because of TLS, see
	// [WithSecret]: the two nodes have no secret in common, one has no valid certificate, or only
	// one of them uses TLS.
	RefusedConnections uint64
}

// Stats returns the figures of this moment. It takes locks for a moment only.
func (c *Cache) Stats() Stats {
	defer panics.Catch(c.fail)
	n := c.node.Stats()
	hits, misses := c.usages.reads()
	s := Stats{
		ClusterName:     cmp.Or(c.settings.cluster, transport.DefaultClusterName),
		NodeID:          n.ID,
		Leader:          n.Leader,
		Term:            n.Term,
		AppliedIndex:    n.Index,
		Entries:         n.Entries,
		UsedBytes:       n.Accounted,
		BudgetBytes:     n.Budget,
		BudgetNodeID:    n.BudgetOf,
		WithoutDataDir:  n.WithoutDataDir,
		LogBytes:        n.Log,
		DecodedBytes:    n.Decoded,
		Hits:            hits,
		Misses:          misses,
		Evictions:       n.Evictions,
		Expirations:     n.Expirations,
		LoadStoreErrors: c.unstored.Load(),

		RefusedConnections: n.Refused,
	}
	if lost := n.LostQuorum; lost != nil {
		s.QuorumLost, s.MissingVoters = lost.Since, strings.Join(lost.IDs(), " ")
	}
	switch {
	case n.ID == "":
		s.Role = monitor.RoleClosed
	case n.IsLeader():
		s.Role = monitor.RoleLeader
	case n.IsCandidate():
		s.Role = monitor.RoleCandidate
	case n.IsVoter():
		s.Role = monitor.RoleFollower
	case n.Member:
		s.Role = monitor.RoleNonVoter
	}
	return s
}
