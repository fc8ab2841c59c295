package fsm

import (
	"cmp"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/store"
	"github.com/inelpandzic/imdgo/internal/wait"
)

// ChangeKind identifies what happened to an entry.
type ChangeKind uint8

// The kinds of [Change].
const (
	Stored ChangeKind = iota + 1
	Deleted
	Expired // the entry had expired, regardless of what removed it
	Evicted
)

// A Change describes a write to an entry or its removal.
type Change struct {
	Entry *store.Entry
	Value *store.Value // the new value, or the last value of a removed entry
	// Displaced is the overwritten value if its format differs from that of the new one, and nil otherwise.
	Displaced *store.Value
	Kind      ChangeKind
	// Overwrites reports whether the change has stored a value in place of one that had not expired.
	Overwrites bool
	cost       uint32 // memory that the change retains, in bytes; cached to avoid reading the value
}

// changeSize is the size of a Change in bytes.
const changeSize = 32

// Changes is an immutable window of a map's most recent changes.
//
// Changes are numbered consecutively, and each reader tracks the number of the next one it needs.
// If that number is less than First, the reader has missed changes. Unlike a notification in a
// queue, this signal cannot itself be lost to overflow.
type Changes struct {
	First uint64 // number of List[0]; never 0
	List  []Change
	// Borrowing reports whether expirations keep the change logs above their limit; see [ChangeLog.Trim].
	Borrowing bool
	limit     int64 // of all change logs, in bytes
}

// Batch returns up to n changes, starting with the given number. It returns fewer if they exceed the limit of the
// change logs, because their consumer decodes them all.
func (c *Changes) Batch(from uint64, n int) []Change {
	batch := c.List[from-c.First:]
	batch = batch[:min(len(batch), n)]
	var bytes int64
	for i, change := range batch {
		bytes += int64(change.cost)
		if i > 0 && bytes > c.limit {
			return batch[:i]
		}
	}
	return batch
}

// End returns the number of the next change.
func (c *Changes) End() uint64 { return c.First + uint64(len(c.List)) }

// An Extension reports that an entry's expiry was postponed or removed. It is not a [Change]. However, if
// the previous expiry had already passed on this node, reads may have reported the entry as missing, and
// will now find it again. To detect that case, the caller must compare Previous with its own clock.
type Extension struct {
	Entry    *store.Entry // nil stands for all extensions that did not fit; see maxExtensions
	Previous int64        // the expiry before the extension; if Entry is nil, the earliest such expiry
}

// maxExtensions is the number of extensions that a change log keeps individually. Extensions are stored
// separately from changes, so that a burst of renewals cannot push changes out of the change log.
const maxExtensions = 1024

// A ChangeLog records the changes to one map for all watchers on this node. It is not part of the
// replicated state. Readers of changes share its memory and take no lock.
type ChangeLog struct {
	// Changed is signaled when the result of Latest or TakeExtensions may have changed.
	Changed chan struct{}

	table     *Table
	mapType   command.MapType
	published atomic.Pointer[Changes]

	mu         sync.Mutex // guards extensions
	extensions []Extension

	// The machine's mutex guards the fields below.
	changes      Changes // shares its array with the published copy, which appending leaves intact
	olderChanges int     // number of changes that precede those of the latest Raft log entry
	bytes        int64
	modified     bool // the change log is listed in ChangeLogs.modified
}

// ChangeLogs keeps the logs of all watched maps within their memory.
type ChangeLogs struct {
	mu           *sync.Mutex // the machine's mutex
	all          []*ChangeLog
	modified     []*ChangeLog // change logs that the current Raft log entry has modified
	bytes, limit int64
	maxBytes     int64 // upper bound of limit; see Balancer.LimitChanges

	// Any number of entries can expire together, however slowly they were written. So that watchers see them all,
	// expirations may exceed the limit by borrowing free memory, which is at least what they have just released.
	expiredBytes, freeBytes int64
}

// borrowed returns the number of bytes by which expirations rightfully exceed the limit.
func (logs *ChangeLogs) borrowed() int64 {
	return max(min(logs.bytes-logs.limit, logs.expiredBytes, logs.freeBytes), 0)
}

// Close stops recording and releases the log's memory.
func (l *ChangeLog) Close() {
	logs := l.table.machine.ChangeLogs
	logs.mu.Lock()
	defer logs.mu.Unlock()
	l.drop(len(l.changes.List))
	isThis := func(other *ChangeLog) bool { return other == l }
	logs.all = slices.DeleteFunc(logs.all, isThis)
	l.table.logs = slices.DeleteFunc(l.table.logs, isThis)
	l.table.machine.Balancer.rebalance()
}

// Trim returns borrowed memory, by dropping changes whose numbers are less than end.
func (l *ChangeLog) Trim(end uint64) {
	logs := l.table.machine.ChangeLogs
	logs.mu.Lock()
	defer logs.mu.Unlock()
	n := 0
	for excess := logs.bytes - logs.limit; excess > 0 && l.changes.First+uint64(n) < end; n++ {
		excess -= int64(l.changes.List[n].cost)
	}
	l.drop(n)
	l.publish()
	l.table.machine.Balancer.rebalance()
}

// Latest returns the changes that are still in memory. All of them are already visible to reads.
func (l *ChangeLog) Latest() *Changes { return l.published.Load() }

// TakeExtensions returns the extensions since the previous call. All of them are already visible to
// reads.
func (l *ChangeLog) TakeExtensions() []Extension {
	l.mu.Lock()
	defer l.mu.Unlock()
	taken := l.extensions
	l.extensions = nil
	return taken
}

func (l *ChangeLog) addExtension(e *store.Entry, previous int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if n := len(l.extensions); n == maxExtensions {
		l.extensions[n-1] = Extension{nil, min(l.extensions[n-1].Previous, previous)}
		return
	}
	l.extensions = append(l.extensions, Extension{e, previous})
	if len(l.extensions) == 1 {
		wait.Notify(l.Changed)
	}
}

// Resync tells all watchers to read their maps again. Call it after this node's clock has
// gone back, because entries that seemed expired are then visible again.
func (logs *ChangeLogs) Resync() {
	logs.mu.Lock()
	defer logs.mu.Unlock()
	for _, l := range logs.all {
		l.resync()
	}
	logs.publish()
}

// Drop frees memory by discarding the older half of the largest [ChangeLog]. It returns
// false if all change logs are empty.
func (logs *ChangeLogs) Drop() bool {
	logs.mu.Lock()
	defer logs.mu.Unlock()
	return logs.shrink()
}

// record appends a change to the map's change logs, if there are any. old is the value that v overwrites, or nil.
func (s *mapState) record(kind ChangeKind, e *store.Entry, v, old *store.Value) {
	for _, l := range s.table.logs {
		if l.mapType != s.mapType {
			continue
		}
		c := Change{Entry: e, Value: v, Kind: kind, Overwrites: old != nil, cost: uint32(changeSize + v.HeapBytes())}
		if old != nil && old.Format() != v.Format() {
			c.Displaced = old
			c.cost += uint32(old.HeapBytes())
		}
		if kind != Stored {
			c.cost += uint32(e.HeapBytes())
		}
		if kind != Stored && !v.LiveAt(s.state.clock) {
			c.Kind = Expired
		}
		l.markModified()
		l.changes.List = append(l.changes.List, c)
		l.addBytes(c.Kind, int64(c.cost))
	}
}

// resync discards all changes and skips a change number, so that every reader detects a gap.
func (l *ChangeLog) resync() {
	l.markModified()
	l.drop(len(l.changes.List))
	l.changes.First++
}

func (l *ChangeLog) markModified() {
	if !l.modified {
		l.modified = true
		l.olderChanges = len(l.changes.List)
		logs := l.table.machine.ChangeLogs
		logs.modified = append(logs.modified, l)
	}
}

func (l *ChangeLog) addBytes(kind ChangeKind, bytes int64) {
	l.bytes += bytes
	l.table.machine.ChangeLogs.bytes += bytes
	if kind == Expired {
		l.table.machine.ChangeLogs.expiredBytes += bytes
	}
}

// drop drops the oldest n changes. It copies the rest, because readers may still use the list.
func (l *ChangeLog) drop(n int) {
	for _, c := range l.changes.List[:n] {
		l.addBytes(c.Kind, -int64(c.cost))
	}
	rest := l.changes.List[n:]
	l.changes = Changes{First: l.changes.First + uint64(n), List: append(make([]Change, 0, 2*len(rest)), rest...)}
	l.olderChanges = max(l.olderChanges-n, 0)
}

func (l *ChangeLog) publish() {
	logs := l.table.machine.ChangeLogs
	latest := l.changes
	latest.Borrowing = len(latest.List) > 0 && logs.borrowed() > 0
	latest.limit = logs.limit
	l.published.Store(&latest)
	wait.Notify(l.Changed)
}

// publish makes the changes of a fully applied Raft log entry visible to readers, and enforces the size
// limit of the change logs.
func (logs *ChangeLogs) publish() {
	for _, l := range logs.modified {
		l.modified = false
		if command.IsInternal(l.table.name) {
			l.drop(len(l.changes.List))
		}
		l.publish()
	}
	clear(logs.modified)
	logs.modified = logs.modified[:0]
	for logs.bytes > logs.limit+logs.borrowed() {
		shrunk := logs.shrink()
		if !shrunk {
			break
		}
	}
}

// shrink drops the older half of the largest change log, and returns false if all are empty. The changes
// made by the latest Raft log entry are dropped last, because even a fast reader may not have seen them.
func (logs *ChangeLogs) shrink() bool {
	if logs.bytes == 0 {
		return false
	}
	l := slices.MaxFunc(logs.all, func(a, b *ChangeLog) int { return cmp.Compare(a.bytes, b.bytes) })
	n := len(l.changes.List)
	if l.olderChanges > 0 {
		n = min(l.olderChanges, (n+1)/2)
	}
	l.drop(n)
	l.publish()
	return true
}

// resyncIfTooLarge makes the watchers reread the map if the change log has grown too large to publish. That bounds
// its memory within one log entry.
func (l *ChangeLog) resyncIfTooLarge() {
	if l.bytes/2 > l.table.machine.ChangeLogs.maxBytes {
		l.resync()
	}
}
