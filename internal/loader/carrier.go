package loader

import (
	"slices"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/wait"
)

// In a cold start, a node loads thousands of values while the first waits for the next writeBackInterval. A goroutine
// and an operation for each would cost more than the rest of their misses. So that first write-back is the map's
// carrier, and takes the others along, as if one GetOrLoadMany had loaded them.
//
// Each value is still checked from the start of its own load; see storeUnchanged. But an operation has only one time,
// from which the TTLs count. That is the end of the carrier's load, so a value can expire early, but never late.

const (
	// maxCarryDelay is how long after the end of its own load a carrier takes other values.
	maxCarryDelay = 5 * time.Millisecond
	// maxCarried is the number of values at which a carrier leaves early.
	maxCarried = 128
	// carriedOverhead replaces goroutineOverhead for a carried write-back.
	carriedOverhead = 2 << 10
)

// joinCarrier moves all values of f to the map's carrier, and reports whether it could. If so, f has nothing left to
// do. Otherwise it may have become the carrier.
func (f *fetch) joinCarrier() bool {
	if len(f.batches) != 1 {
		return false
	}
	b := f.batches[0]
	// An operation names only one version to replace, so no value may replace an entry.
	replacesEntry := slices.ContainsFunc(b.values, (*flight).Found)
	if !b.isDelayed || b.hasRepeatedKey || replacesEntry || len(b.values) != len(f.flights) {
		return false
	}
	isCarried := f.moveToCarrier(b)
	// An operation is atomic, so a map with little room could reject values together that it would take one by one.
	if !isCarried && f.CanMakeRoom(maxCarried, command.OptionalBatchSize) {
		f.group.mu.Lock()
		defer f.group.mu.Unlock()
		f.carrier = f
	}
	return isCarried
}

func (f *fetch) moveToCarrier(b *batch) bool {
	g := f.group
	g.mu.Lock()
	defer g.mu.Unlock()
	isHurried := len(b.hurry) > 0 // a call waits for b itself
	if isHurried || f.carrier == nil || !f.carrier.mayCarry(f) {
		return false
	}
	carrier := f.carrier
	shared := carrier.batches[0]
	for _, fl := range b.values {
		fl.writeBack = &shared.writeBack
	}
	carrier.flights = append(carrier.flights, b.values...) // their keys stay tracked until the write ends
	shared.values = append(shared.values, b.values...)
	shared.size += b.size
	shared.unawaitedBytes += b.unawaitedBytes + carriedOverhead - goroutineOverhead
	g.limits.unawaitedBytes.Add(carriedOverhead - goroutineOverhead)
	f.Shared.WriteBacks.Add(-1)
	if len(shared.values) >= maxCarried {
		f.carrier = nil
		wait.Notify(shared.hurry)
	}
	return true
}

// mayCarry reports whether one operation can store the values of f and of other.
func (f *fetch) mayCarry(other *fetch) bool {
	a, b := f.batches[0], other.batches[0]
	delay := b.loadEnd.Elapsed - a.loadEnd.Elapsed
	isAlike := a.shard == b.shard && a.stamp.Period == b.stamp.Period && f.ttl == other.ttl
	fits := a.size+b.size <= command.OptionalBatchSize // or a call would wait for many writes
	return isAlike && fits && 0 <= delay && delay <= maxCarryDelay
}

// awaitInterval waits until the write-back of b is due. From then on, it takes no more values.
func (f *fetch) awaitInterval(b *batch) {
	select {
	case <-time.After(wait.UntilNextTick(writeBackInterval)):
	case <-b.hurry:
	case <-f.Engine.Closing().Done():
	}
	f.group.mu.Lock()
	defer f.group.mu.Unlock()
	if f.carrier == f {
		f.carrier = nil
	}
}
