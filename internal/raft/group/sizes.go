package group

import (
	"github.com/inelpandzic/imdgo/internal/encoding/command"
)

const (
	// maxLogLimit is the largest size at which the log is trimmed.
	maxLogLimit = 64 << 20
	// decodedPart is the part of a memory budget that is for decoded values.
	decodedPart = 5
	// logPart is the part of the rest that is for the log. minLogShare is its minimum if the rest
	// is at least twice as large: a smaller share would be exceeded before the log is trimmed.
	logPart     = 8
	minLogShare = 2 << 20
	// limitsPerShare is how many times the size at which the log is trimmed fits into the log's
	// share. The share has room for the last applied entry, for the entry that is being replicated,
	// and for the values that a transfer of the state retains.
	limitsPerShare = 3
	// changesPart is the part of a memory budget that the changes of watched maps may take, and
	// minChanges is its minimum in bytes. That memory comes out of the part for decoded values, and
	// is at most half of that part.
	changesPart = 64
	minChanges  = 256 << 10

	// MinBudget is the minimum of a memory budget, in bytes.
	MinBudget = 1 << 20
	// minEntries is the part for entries of half of MinBudget, because partitioned maps can take
	// the other half. A message with less does not come from an imdgo node, and would make the
	// whole cluster evict.
	minEntries = (MinBudget/2 - MinBudget/2/decodedPart) / 2
)

// Budget is the memory that a node has for the cache, in bytes.
type Budget struct {
	// Entries is the part for entries. The smallest one of all members is the limit for all.
	Entries int64
	// Log is the part for the log in memory, and for the old values that a transfer of the state or
	// a snapshot retains.
	Log int64
	// LogLimit is the size at which the log is trimmed.
	LogLimit int64
	// LogFile is the maximum size of the log's file. Zero means [LogFileFor] the whole budget.
	LogFile int64
	// Largest is the largest log entry of a further group. It follows from the smallest memory
	// budget of all members.
	Largest int64
	// Decoded is the part for the values that have been decoded for readers on this node.
	Decoded int64
	// Explicit is whether the user has set the budget in bytes. Otherwise the budget follows from
	// the memory of the machine.
	Explicit bool
}

// NewBudget divides a memory budget. With a data directory, the log is on disk.
func NewBudget(total int64, explicit, durable bool) Budget {
	b := Budget{Decoded: total / decodedPart, Explicit: explicit}
	rest := total - b.Decoded
	b.Log = max(rest/logPart, min(minLogShare, rest/2))
	b.Entries = rest - b.Log
	b.LogLimit = logLimit(b.Log)
	if durable {
		// A snapshot writes the whole state, so the log may grow by as much before.
		b.LogLimit = min(maxLogLimit, b.Entries)
	}
	return b
}

// Total returns the whole budget.
func (b Budget) Total() int64 { return b.Entries + b.Log + b.Decoded }

// logLimit returns the size at which a log in memory is trimmed if it has this share.
func logLimit(share int64) int64 { return min(maxLogLimit, share/limitsPerShare) }

// logLimitFor returns logLimit for a node that has this many bytes for entries. Members tell each
// other only that number.
func logLimitFor(entries int64) int64 {
	return logLimit(max(entries/(logPart-1), min(minLogShare, entries)))
}

// IsPlausible reports whether another node can have this many bytes for entries.
func IsPlausible(entries int64) bool { return entries >= minEntries }

// MaxOperationFor returns MaxOperation for a cluster whose smallest member has so many bytes for
// entries, and keeps its log in memory.
func MaxOperationFor(entries int64) int { return maxOperation(logLimitFor(entries)) }

func maxOperation(maxEntry int64) int { return int(min(maxEntry, command.MaxOp)) - command.OpOverhead }
