package kv

import (
	"math/bits"

	"github.com/cespare/xxhash/v2"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/raft/group"
	"github.com/inelpandzic/imdgo/internal/store"
)

// IsDue reports whether an entry is due for a refresh. An entry becomes due at a pseudorandom point in the
// last tenth of RefreshAfter, and at the latest when nine tenths of its TTL have elapsed. The randomness
// spreads out the refreshes of keys that were loaded together. The point depends on the entry's key and
// version, so all nodes agree on it.
func (m *Map) IsDue(e group.Entry) bool {
	if m.RefreshAfter == 0 || !e.Found() || m.Checker.IsForeign(e.Format) {
		return false
	}
	earliest, latest := m.dueBetween(store.Birth(e.Birth), e.Expiry)
	if !m.Store.node.Expired(earliest) {
		return false
	}
	jitter, _ := bits.Mul64((xxhash.Sum64String(e.Key)^e.Version)*0x9e3779b97f4a7c15, uint64(latest-earliest))
	return m.Store.node.Expired(latest - int64(jitter))
}

func (m *Map) mayBeDue(key string) bool {
	defer panics.Catch(m.Store.Fail)
	_, v := m.local.Table.Lookup(m.Target.Type, key)
	if v == nil {
		return false
	}
	earliest, _ := m.dueBetween(v.Birth(), v.Expiry())
	return m.Store.node.Expired(earliest)
}

// dueBetween returns the interval of cluster time in which an entry that was written at b becomes due for a
// refresh. expiry is 0 if the entry does not expire.
func (m *Map) dueBetween(b store.Birth, expiry int64) (earliest, latest int64) {
	birth, after := b.Time(m.Store.node.CoarseTime()), min(int64(m.RefreshAfter), command.MaxTime)
	earliest, latest = birth+after-after/10, birth+after
	if expiry != 0 {
		latest = min(latest, expiry-max(expiry-max(birth, 0), 0)/10)
	}
	return min(earliest, latest), latest
}
