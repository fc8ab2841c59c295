package kv

import (
	"math/bits"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/node"
	"github.com/inelpandzic/imdgo/internal/raft/group"
	"github.com/inelpandzic/imdgo/internal/store"
)

// A RefreshSchedule decides when the entries of a map with RefreshAfter are due for a refresh.
type RefreshSchedule struct {
	node   *node.Node
	after  time.Duration  // RefreshAfter, or 0
	format command.Format // the map's; entries that it cannot read are never due
}

// IsDue reports whether an entry is due for a refresh. An entry becomes due at a pseudorandom point in the
// last tenth of RefreshAfter, and at the latest when nine tenths of its TTL have elapsed. The randomness
// spreads out the refreshes of keys that were loaded together. The point depends on the entry's key and
// version, so all nodes agree on it.
func (s *RefreshSchedule) IsDue(e group.Entry) bool {
	if !s.IsNearlyDue(e) {
		return false
	}
	earliest, latest := s.dueBetween(store.Birth(e.Birth), e.Expiry)
	jitter, _ := bits.Mul64((xxhash.Sum64String(e.Key)^e.Version)*0x9e3779b97f4a7c15, uint64(latest-earliest))
	return s.node.Expired(latest - int64(jitter))
}

// IsNearlyDue reports whether an entry has reached the earliest point at which it could become due.
func (s *RefreshSchedule) IsNearlyDue(e group.Entry) bool {
	if s.after == 0 || !e.Found() || !s.format.CanRead(e.Format) {
		return false
	}
	earliest, _ := s.dueBetween(store.Birth(e.Birth), e.Expiry)
	return s.node.Expired(earliest)
}

// mayBeDue is a cheap test for a value in the local replica. If it is false, so is IsDue.
func (s *RefreshSchedule) mayBeDue(v *store.Value) bool {
	earliest, _ := s.dueBetween(v.Birth(), v.Expiry())
	return s.node.Expired(earliest)
}

// dueBetween returns the interval of cluster time in which an entry that was written at b becomes due for a
// refresh. expiry is 0 if the entry does not expire.
func (s *RefreshSchedule) dueBetween(b store.Birth, expiry int64) (earliest, latest int64) {
	birth := b.Time(s.node.CoarseTime())
	after := min(int64(s.after), command.MaxTime)
	earliest = birth + after - after/10
	latest = birth + after
	if expiry != 0 {
		latest = min(latest, expiry-max(expiry-max(birth, 0), 0)/10)
	}
	return min(earliest, latest), latest
}
