package group

import (
	"github.com/inelpandzic/imdgo/internal/encoding/command"
)

const (
	// maxLogLimit is the largest size at which the log is trimmed.
	maxLogLimit = 64 << 20
	// localPart is the fraction of a memory budget for node-local data: decoded values, changes for
	// watchers, loaded values that are not replicated, and pending invalidations. A small budget gives
	// it minLocal bytes, but at most the fraction smallLocalPart.
	localPart      = 20
	minLocal       = 1 << 20
	smallLocalPart = 5
	// logPart is the fraction for the log. A small budget gives it minLogShare bytes, but no more than
	// the entries: a smaller share would be exceeded before the log is compacted.
	logPart     = 10
	minLogShare = 2 << 20
	// limitsPerShare is how many times the size at which the log is trimmed fits into the log's
	// share. The share has room for the last applied entry, for the entry that is being replicated,
	// and for the values that a transfer of the state retains.
	limitsPerShare = 3
	// changesPart is the part of a memory budget that the changes of watched maps may take, and
	// minChanges is its minimum in bytes. They take at most half of the node-local share.
	changesPart = 64
	minChanges  = 256 << 10

	// MinBudget is the minimum of a memory budget, in bytes.
	MinBudget = 1 << 20
	// minEntries is less than any budget leaves for entries. A message with less does not come from an
	// imdgo node, and would make the whole cluster evict.
	minEntries = MinBudget / 3
)

// Budget is the memory that a group may use on this node, in bytes.
type Budget struct {
	// Total is the node's whole memory budget, and Capacity the part of it for the entries of all
	// groups. The smallest Capacity of all members bounds the replicated maps.
	Total, Capacity int64
	// Entries is the limit for the group's entries.
	Entries int64
	// Share is [command.Budget.Share]. It is 0 unless the placement table sets the limits.
	Share int64
	// CanGrow and CanGrowShare report whether the metadata leader would raise Entries and Share on demand.
	CanGrow, CanGrowShare bool
	// Log is the part for the log in memory, and for the old values that a snapshot retains.
	Log int64
	// LogLimit is the size at which the log is compacted.
	LogLimit int64
	// LogFile is the maximum size of the log's file. Zero means [LogFileFor] Total.
	LogFile int64
	// Largest is the size of the largest log entry of a partition group. It follows from the smallest
	// memory budget of all members.
	Largest int64
	// Decoded is the share for node-local data.
	Decoded int64
}

// NewBudget divides a memory budget. With a data directory, the log is on disk.
func NewBudget(total int64, durable bool) Budget { return divide(total, localShare(total), durable) }

func localShare(total int64) int64 { return max(total/localPart, min(minLocal, total/smallLocalPart)) }

// divide divides what a memory budget leaves beside local bytes of node-local data.
func divide(total, local int64, durable bool) Budget {
	b := Budget{Total: total, Decoded: local}
	b.Log = max(total/logPart, min(minLogShare, (total-b.Decoded)/2))
	b.Entries = total - b.Decoded - b.Log
	b.Capacity, b.LogLimit = b.Entries, logLimit(b.Log)
	if durable {
		// A snapshot writes the whole state, so the log may grow by as much before.
		b.LogLimit = min(maxLogLimit, b.Entries)
	}
	return b
}

// SplitBudget divides a memory budget between the metadata group and the partitions, which get
// partitioned bytes of it. Each side keeps its share for the log, and so its largest write, however
// much of its Entries it lends to the other. The partitions' LogLimit is that of a log in memory.
func SplitBudget(total, partitioned int64, durable bool) (replicated, partitions Budget) {
	local := localShare(total)
	partitions = divide(partitioned, int64(float64(local)*float64(partitioned)/float64(max(total, 1))), false)
	replicated = divide(total-partitioned, local-partitions.Decoded, durable)
	replicated.Total, partitions.Total = total, total
	replicated.Capacity += partitions.Capacity
	partitions.Capacity = replicated.Capacity
	// The metadata group also holds the loaded values and pending invalidations of partitioned maps.
	moved := max(partitions.Decoded-replicated.Decoded, 0) / 2
	replicated.Decoded, partitions.Decoded = replicated.Decoded+moved, partitions.Decoded-moved
	return replicated, partitions
}

// Restrict returns limit with the limits of the placement table, or unchanged if b has none.
func (b Budget) Restrict(limit command.Budget) command.Budget {
	if b.Share > 0 {
		limit.Limit, limit.Share = b.Entries, b.Share
	}
	return limit
}

// logLimit returns the size at which a log in memory is trimmed if it has this share.
func logLimit(share int64) int64 { return min(maxLogLimit, share/limitsPerShare) }

// logLimitFor returns logLimit for a node that has this many bytes for entries. Members tell each
// other only that number.
func logLimitFor(entries int64) int64 {
	const logParts, entryParts = localPart / logPart, localPart - localPart/logPart - 1
	return logLimit(max(entries/entryParts*logParts, min(minLogShare, entries)))
}

// IsPlausible reports whether another node can have this many bytes for entries.
func IsPlausible(entries int64) bool { return entries >= minEntries }

// MaxOperationFor returns MaxOperation for a cluster whose smallest member has so many bytes for
// entries, and keeps its log in memory.
func MaxOperationFor(entries int64) int { return maxOperation(logLimitFor(entries)) }

func maxOperation(maxEntry int64) int { return int(min(maxEntry, command.MaxOp)) - command.OpOverhead }
