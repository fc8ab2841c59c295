package fsm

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
