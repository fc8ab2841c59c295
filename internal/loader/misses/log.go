// Package misses holds the rules by which cache-aside pairs the fills of a key with its misses. It is pure, so that
// the model in its tests runs the real rules. docs/design/loads.md gives the reasons.
//
// A fill does not say which miss it matches. So a [Log] only counts the misses that are open, and assumes the worst
// about which ones they are.
package misses

import (
	"slices"
	"time"
	"unsafe"
)

const (
	// Beyond exactRecords, the misses in one of timeSlices parts of the lifetime share a record.
	exactRecords, timeSlices = 8, 64
	// minQuiet is how long a key must be without misses and fills before abandoned misses are written off.
	minQuiet = 500 * time.Millisecond
	// minSeries is how many fills in a row, all equal or all different, show that a key is hot.
	minSeries = 4
)

// An Action is what to do with the value of a fill.
type Action uint8

const (
	// Store it, unless the key has changed since the position.
	Store Action = iota
	// Drop it.
	Drop
	// Compare it with the leader's, and invalidate the key unless they are equal.
	Compare
	// Invalidate the key.
	Invalidate
)

// A Hash identifies a value. Its two lowest values are reserved; see [NewHash].
type Hash uint64

const (
	noValue Hash = iota
	severalValues
)

// NewHash returns the Hash of a value with the given checksum.
func NewHash(sum uint64) Hash { return max(Hash(sum), severalValues+1) }

// A Log holds the recent misses of one key on one node. P is a position in the key's history. Times are relative to
// any fixed instant, and must not decrease. Only Lifetime needs to be set.
type Log[P any] struct {
	Lifetime time.Duration // how long a miss waits for its fill

	records []record[P] // the unexpired misses since none was open, oldest first; any of them may still be open
	open    int         // at least the number of callers that will fill within the lifetime of their miss

	misses, fills      int // so far; only the fills that have matched a miss count
	lastMiss, lastCall time.Duration

	value    Hash // of the last fill
	repeats  int  // how many fills in a row have had that value
	changes  int  // how many fills in a row have had another value than the one before
	unstored Hash // the values that have matched a miss, and have not been stored

	floor      int // the lowest value of open since floorSince
	floorSince time.Duration
}

// A record is a miss, or the first of several in quick succession.
type record[P any] struct {
	position            P
	at                  time.Duration
	open, misses, fills int // those of the log, just before the miss
}

// Miss records a miss. Its caller will read the source, and so see all changes up to the position.
func (l *Log[P]) Miss(now time.Duration, position P) {
	l.expire(now)
	if l.open == 0 {
		l.records = nil
		l.repeats = 0
		l.changes = 0
		l.floor = 1
		l.floorSince = now
	}
	n := len(l.records)
	if n < exactRecords || now-l.records[n-1].at >= l.Lifetime/timeSlices {
		l.records = append(l.records, record[P]{position, now, l.open, l.misses, l.fills})
	}
	l.open++
	l.misses++
	l.lastMiss = now
	l.lastCall = now
}

// Fill pairs a value with the newest open miss. The position is set only for [Store].
func (l *Log[P]) Fill(now time.Duration, value Hash) (_ Action, position P) {
	l.expire(now)
	if l.open == 0 {
		return l.withoutMiss(value), position
	}
	// The newest open miss may have expired, and count only in place of a later one. The fill may then be late.
	isRecent := slices.ContainsFunc(l.records, func(r record[P]) bool { return r.open < l.open })
	l.match(now, value)
	switch {
	case isRecent:
		l.addUnstored(value)
		return Store, l.base()
	case max(l.repeats, l.changes) >= minSeries: // invalidations would keep the key from being cached
		l.addUnstored(value)
		return Drop, position
	}
	return l.withoutMiss(value), position
}

func (l *Log[P]) match(now time.Duration, value Hash) {
	if value == l.value {
		l.repeats++
		l.changes = 0
	} else {
		l.value = value
		l.repeats = 1
		l.changes++
	}
	l.fills++
	l.open--
	l.floor = min(l.floor, l.open)
	l.lastCall = now
}

// withoutMiss decides on a fill that may be a write-through. So may an earlier one that took this fill's miss. If
// that one was not stored, it does not help that the leader holds this value.
func (l *Log[P]) withoutMiss(value Hash) Action {
	if l.unstored == noValue || l.unstored == value {
		return Compare
	}
	l.unstored = noValue
	return Invalidate
}

func (l *Log[P]) addUnstored(value Hash) {
	if l.unstored == noValue || l.unstored == value {
		l.unstored = value
	} else {
		l.unstored = severalValues
	}
}

// base returns the latest position that the value of the last fill is known to reflect. That is the position of the
// oldest miss, unless more fills have agreed on the value since a miss than there were open misses before it. One of
// those fills must then follow that miss, or a later one.
func (l *Log[P]) base() P {
	for _, r := range slices.Backward(l.records) {
		if min(l.repeats, l.fills-r.fills) > r.open {
			return r.position
		}
	}
	return l.records[0].position
}

// Stored records that the cluster has stored a value that has matched a miss.
func (l *Log[P]) Stored(value Hash) {
	if l.unstored == value {
		l.unstored = noValue
	}
}

// IsRepeat reports whether the last fill that matched a miss had the value.
func (l *Log[P]) IsRepeat(value Hash) bool { return value == l.value }

// IsEmpty reports whether the log can be discarded.
func (l *Log[P]) IsEmpty(now time.Duration) bool {
	return now-l.lastMiss >= l.Lifetime || (l.open == 0 && l.unstored == noValue)
}

// Bytes returns the memory that the log refers to.
func (l *Log[P]) Bytes() int { return cap(l.records) * int(unsafe.Sizeof(record[P]{})) }

// expire forgets the misses whose lifetime has ended. They leave open as it is if there are enough later ones, whose
// callers may be the ones that have yet to fill.
func (l *Log[P]) expire(now time.Duration) {
	l.records = slices.DeleteFunc(l.records, func(r record[P]) bool { return now-r.at >= l.Lifetime })
	if len(l.records) == 0 {
		l.open = 0
	} else if excess := l.open - (l.misses - l.records[0].misses); excess > 0 {
		l.closeOldest(excess)
	}
	if now-l.lastMiss >= l.Lifetime {
		l.unstored = noValue
	}
	l.floor = min(l.floor, l.open)
	if now-l.floorSince >= 2*l.Lifetime && now-l.lastCall >= minQuiet {
		l.writeOff(now)
	}
}

// writeOff closes as many misses as have been open for two lifetimes. Otherwise the misses that are never matched
// would add up forever in a key that is missed in every lifetime.
func (l *Log[P]) writeOff(now time.Duration) {
	l.closeOldest(l.floor)
	l.floor = l.open
	l.floorSince = now
}

// closeOldest closes n misses that will not be matched in time, so they no longer precede any other.
func (l *Log[P]) closeOldest(n int) {
	for i := range l.records {
		l.records[i].open = max(l.records[i].open-n, 0)
	}
	l.open -= n
}
