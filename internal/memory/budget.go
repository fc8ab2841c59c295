// Package memory divides a node's memory budget among cache entries, Raft logs and node-local data.
package memory

import (
	"github.com/inelpandzic/imdgo/internal/encoding/command"
)

const (
	// maxLogLimit is the upper bound of [Budget.LogLimit].
	maxLogLimit = 64 << 20
	// A node sets aside 1/localDivisor of its memory budget for node-local data, that is, data that is not
	// replicated: read tables, change events for watchers, unreplicated results of load functions,
	// and pending invalidations. For small budgets, that amount is raised to minLocalBytes, but not beyond
	// 1/smallLocalDivisor of the budget.
	localDivisor      = 20
	minLocalBytes     = 1 << 20
	smallLocalDivisor = 5
	// The Raft log gets 1/logDivisor of the memory budget. For small budgets, that amount is raised to
	// minLogBudget, but not beyond the amount left for cache entries. A smaller log budget would be
	// exceeded before compaction could run.
	logDivisor   = 10
	minLogBudget = 2 << 20
	// LogBudgetToLimitRatio is the ratio of [Budget.Log] to [Budget.LogLimit]. The log budget must hold
	// three things of up to LogLimit each: the last applied log entry, the log entry being replicated, and
	// the overwritten values that a snapshot transfer still needs.
	LogBudgetToLimitRatio = 3
	// Change events for watchers may use 1/changesDivisor of a memory budget, or minChangesBytes if that is
	// more. They never use more than half of the memory for node-local data.
	changesDivisor  = 64
	minChangesBytes = 256 << 10

	// MinBudget is the smallest valid memory budget, in bytes.
	MinBudget = 1 << 20
	// minEntriesBudget is a lower bound of [Budget.Entries], in bytes, for any valid budget. A smaller
	// value cannot come from an imdgo node, and accepting it would make the whole cluster evict.
	minEntriesBudget = MinBudget / 3
)

// Budget is the memory that a group may use on this node, in bytes.
type Budget struct {
	// Total is the node's whole memory budget, and Capacity is the part of it that is available for the
	// cache entries of all groups. The smallest Capacity among the members limits the size of the
	// replicated maps.
	Total, Capacity int64
	// Entries is the memory limit for the group's cache entries.
	Entries int64
	// PinnedLimit is the memory limit for the group's pinned (non-evictable) cache entries. It is 0 unless the
	// group's limits are assigned by the placement table, through which the leader of the metadata group
	// divides memory among the groups.
	PinnedLimit int64
	// CanGrow and CanGrowPinned report whether the leader of the metadata group would raise Entries and
	// PinnedLimit, respectively, if this group requested more memory.
	CanGrow, CanGrowPinned bool
	// Log is the log budget: the memory for the in-memory Raft log, and for overwritten values that an open
	// snapshot still needs.
	Log int64
	// LogReserve is how far an in-memory log may exceed Log, and the node its memory budget, for a snapshot
	// transfer: while the snapshot is being sent, and until its receiver has caught up.
	LogReserve int64
	// LogLimit is the size at which the log is compacted.
	LogLimit int64
	// MaxLogEntry is the maximum size of a log entry in a partition group. It is derived from the smallest
	// memory budget in the cluster.
	MaxLogEntry int64
	// Local is the memory for node-local (unreplicated) data, such as decoded values.
	Local int64
}

// NewBudget splits a memory budget of total bytes among cache entries, the Raft log and node-local data.
// durable indicates that the log is on disk.
func NewBudget(total int64, durable bool) Budget {
	return newBudget(total, localBudget(total), durable)
}

// localBudget returns how much of a memory budget of total bytes is set aside for node-local data.
func localBudget(total int64) int64 {
	return max(total/localDivisor, min(minLocalBytes, total/smallLocalDivisor))
}

// newBudget sets aside local bytes for node-local data, and splits the rest between the Raft log and the
// cache entries.
func newBudget(total, local int64, durable bool) Budget {
	b := Budget{Total: total, Local: local}
	b.Log = max(total/logDivisor, min(minLogBudget, (total-b.Local)/2))
	b.Entries = total - b.Local - b.Log
	b.Capacity = b.Entries
	b.LogLimit = logLimit(b.Log)
	if durable {
		// Each snapshot writes the whole state to disk, so let the log grow to the size of the state
		// between snapshots.
		b.LogLimit = min(maxLogLimit, b.Entries)
	} else {
		b.LogReserve = total / logDivisor
	}
	return b
}

// SplitBudget divides a memory budget of total bytes. The partition groups together get partitioned bytes,
// and the metadata group, which holds the replicated maps, gets the rest. Either side may later lend part
// of its Entries to the other. The log budgets are never lent, because the maximum size of a write depends
// on them. The partitions' LogLimit is computed for an in-memory log even if durable is set.
func SplitBudget(total, partitioned int64, durable bool) (replicated, partitions Budget) {
	local := localBudget(total)
	partitions = newBudget(partitioned, int64(float64(local)*float64(partitioned)/float64(max(total, 1))), false)
	replicated = newBudget(total-partitioned, local-partitions.Local, durable)
	replicated.Total = total
	partitions.Total = total
	replicated.Capacity += partitions.Capacity
	partitions.Capacity = replicated.Capacity
	// The metadata group also holds the loaded values and pending invalidations of partitioned maps, so
	// give it at least half of the memory for node-local data.
	moved := max(partitions.Local-replicated.Local, 0) / 2
	replicated.Local += moved
	partitions.Local -= moved
	return replicated, partitions
}

// Restrict returns limit with its Limit and PinnedLimit replaced by those that the placement table assigns to
// this group. It returns limit unchanged if the table assigns none.
func (b Budget) Restrict(limit command.Budget) command.Budget {
	if b.PinnedLimit > 0 {
		limit.Limit = b.Entries
		limit.PinnedLimit = b.PinnedLimit
	}
	return limit
}

// MaxChanges returns the memory limit for the change events of watchers.
func (b Budget) MaxChanges() int64 { return max(b.Total/changesDivisor, minChangesBytes) }

// logLimit returns the compaction threshold of an in-memory log with the given budget.
func logLimit(logBudget int64) int64 { return min(maxLogLimit, logBudget/LogBudgetToLimitRatio) }

// LogLimitFor estimates another member's LogLimit from its budget for cache entries, because members report
// only that budget to each other.
func LogLimitFor(entries int64) int64 {
	const logParts, entryParts = localDivisor / logDivisor, localDivisor - localDivisor/logDivisor - 1
	return logLimit(max(entries/entryParts*logParts, min(minLogBudget, entries)))
}

// IsPlausible reports whether entries, the budget in bytes for cache entries that another node reported, is
// large enough to come from a valid configuration.
func IsPlausible(entries int64) bool { return entries >= minEntriesBudget }

// MaxOperationFor returns the size in bytes of the largest operation that an in-memory cluster accepts,
// given the smallest budget for cache entries among its members.
func MaxOperationFor(entries int64) int { return MaxOperation(LogLimitFor(entries)) }

// MaxOperation returns the size of the largest operation that fits in a log entry of maxEntrySize bytes.
func MaxOperation(maxEntrySize int64) int {
	return int(min(maxEntrySize, command.MaxOp)) - command.OpOverhead
}
