package fsm

import (
	"math"
	"slices"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
)

// localMemory limits the memory of node-local data, which is the data that is not replicated. In order of
// priority, it consists of change logs, memory reserved with [memory.Local.Reserve], and read tables.
// Together they may use a fixed share of the budget, plus the memory that cache entries leave free. No
// replicated decision depends on them, so a read never causes an eviction.
//
// The machine's mutex guards the fields.
type localMemory struct {
	share          int64 // bytes that are always available; see SetLocalShare
	maxEntryBytes  int64 // caps the cache entries' limit when free memory is computed; see LendFreeMemory
	maxChangeBytes int64 // limit on the size of all change logs; see LimitChanges
	incomingBytes  int64 // size of the snapshot being received; see SetIncomingSnapshotBytes
}

// SetLocalShare sets the number of bytes that node-local data may use even if the cache entries have reached
// their limit. By default, it is unlimited.
func (m *Machine) SetLocalShare(bytes int64) { m.setLocal(&m.local.share, bytes) }

// LendFreeMemory lets node-local data also use the memory that cache entries leave free. Free memory is
// measured against the entries' limit, or against maxEntryBytes if that is lower or no limit is known yet.
// By default, maxEntryBytes is 0, so nothing is lent.
func (m *Machine) LendFreeMemory(maxEntryBytes int64) {
	m.setLocal(&m.local.maxEntryBytes, maxEntryBytes)
}

// LimitChanges limits the combined size of all change logs to the given number of bytes, and to half
// of the memory for node-local data. Expirations may also use free memory. The default is 0.
func (m *Machine) LimitChanges(bytes int64) { m.setLocal(&m.local.maxChangeBytes, bytes) }

// SetIncomingSnapshotBytes deducts the size of a snapshot that is being received, in bytes, from the free memory.
// [Machine.Adopt] and [Machine.Reset] set it to 0.
func (m *Machine) SetIncomingSnapshotBytes(bytes int64) { m.setLocal(&m.local.incomingBytes, bytes) }

func (m *Machine) setLocal(field *int64, bytes int64) {
	defer m.Local.Shrink()
	m.mu.Lock()
	defer m.mu.Unlock()
	*field = bytes
	m.rebalanceLocal()
}

// rebalanceLocal divides the memory for node-local data, and drops the changes and decoded values that no
// longer fit. The caller holds mu, and calls Local.Shrink after releasing it.
func (m *Machine) rebalanceLocal() {
	l := &m.local
	free := max(min(m.target, l.maxEntryBytes)-m.used-m.views.retainedBytes()-l.incomingBytes, 0)
	bytes := l.share + min(free, math.MaxInt64-l.share)
	m.logs.limit = min(l.maxChangeBytes, bytes/2)
	m.logs.freeBytes = min(free, bytes-m.logs.limit)
	m.logs.publish()
	if slices.ContainsFunc(m.logs.all, func(l *ChangeLog) bool { return !command.IsInternal(l.table.name) }) {
		bytes -= m.logs.limit + m.logs.borrowed()
	}
	m.Local.SetLimit(bytes)
}
