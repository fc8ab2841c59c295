package fsm

import (
	"cmp"
	"math"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
)

// memoryAccount tracks the memory used by all entries, and its limit. Every field is replicated or derived
// from replicated state. The machine's mutex guards it.
type memoryAccount struct {
	index           uint64 // index of the last applied log entry
	protocolVersion uint8  // protocol version of the last applied log entry
	version         uint64 // version of the latest write; each write increments it
	appliedTime     int64  // the applied clock; see Machine.Clock
	wallTime        int64  // the leader's wall-clock time in the last log entry
	entries         int64  // number of cache entries in all maps
	used            int64  // total Cost of all cache entries, in bytes
	pinned          int64  // portion of used that belongs to maps without eviction
	limit           int64  // current limit on used, in bytes; never exceeded
	target          int64  // limit that budget sets; limit falls toward it as entries are evicted
	budget          command.Budget
	removals        removals
	tagHistory      TagHistory
}

func newMemoryAccount() *memoryAccount {
	a := &memoryAccount{protocolVersion: protocol.First}
	a.setBudget(command.Budget{Bytes: math.MaxInt64})
	return a
}

// setBudget sets the budget that applies to all members.
func (a *memoryAccount) setBudget(b command.Budget) {
	a.budget, a.target = b, targetOf(b)
	a.adjustLimit()
}

// targetOf returns the limit that b sets on the total cost of all entries.
func targetOf(b command.Budget) int64 { return min(b.Bytes, cmp.Or(b.Limit, b.Bytes)) }

// share returns the bytes that this Raft group's entries may use, on the member with the smallest budget,
// without borrowing memory from other groups.
func (a *memoryAccount) share() int64 {
	return min(a.budget.Bytes, cmp.Or(a.budget.PinnedLimit, a.budget.Bytes))
}

// adjustLimit moves the limit as close to the target as the current usage allows.
func (a *memoryAccount) adjustLimit() { a.limit = max(a.target, min(a.limit, a.used)) }

// Account reports a machine's memory usage, in bytes, and its removal counters. All fields are
// sampled together between two log entries.
type Account struct {
	Index        uint64 // index of the last applied log entry
	Entries      int
	Used         int64  // total [store.Cost] of all entries
	Retained     int64  // held by change logs and open views, in addition to Used
	Changes      int64  // portion of Retained held by change logs
	Pinned       int64  // portion of Used that cannot be evicted
	Limit        int64  // current limit on Used; math.MaxInt64 if no budget is known
	Target       int64  // limit that the leader has set; Limit falls to it as entries are evicted
	BudgetMember string // member with the smallest budget
	Decoded      int64  // read tables and reservations; see [Machine.Local]
	Expirations  uint64
	Evictions    uint64
}
