package loader

import (
	"time"

	"github.com/inelpandzic/imdgo/internal/kv"
	entries "github.com/inelpandzic/imdgo/internal/store"
)

// Suppose that a token is revoked, and the invalidation is lost in a crash. Its reload returns the application's own
// error, which looks like an outage, so the token is a fallback. It would work until its TTL.
//
// But in an outage, the other loads of the map fail too. So a fallback ends on a node after these four events:
//
//  1. A reload of the entry fails.
//  2. A load of the map succeeds.
//  3. Another reload of the entry fails, at least minFailureTime after the first. The failure is now lasting.
//  4. A load of the map succeeds.
//
// Without the second event, both failures could be from one outage long ago. Without the fourth, the third could be
// the start of a new outage. So a fallback ends only while loads succeed, and none returns in a later outage.
//
// Any success counts. So a function that succeeds without its source, say from cached prices, can end a fallback in an
// outage. An entry that has failed in two outages, and was not reloaded after either, has no fallback in a third.
//
// The node notes a failure as the entry's validation, which takes no memory, and goes when a reload succeeds.

// minFailureTime covers a source that fails under the reloads themselves.
const minFailureTime = time.Minute

// A failure is what this node has noted about the failed reloads of an entry.
type failure struct {
	at        time.Duration // the uptime of the first event, or if isLasting is true, of the third
	isLasting bool
}

// endsFallbacks reports whether the map's fallbacks can end. A map with RefreshAfter prefers old values to errors.
func (l *loader) endsFallbacks() bool { return l.RefreshAfter == 0 && l.IsReplicated() }

// hasFallbackEnded reports whether the entry of h, which is overdue, has stopped being a fallback.
func (l *loader) hasFallbackEnded(h *kv.Hit) bool {
	if !l.endsFallbacks() {
		return false
	}
	last, ok := l.failureOf(h)
	return ok && last.isLasting && time.Duration(l.lastSuccess.Load()) >= last.at
}

// recordFailure notes that a reload of the entry of h has failed.
func (l *loader) recordFailure(h *kv.Hit) {
	_, isRevalidated := l.revalidationAge(h.Key, h.Shard.Validation(h.Entry)) // by a reload that has overtaken this one
	if !l.endsFallbacks() || isRevalidated {
		return
	}
	last, ok := l.failureOf(h)
	now := l.group.uptime()
	success := time.Duration(l.lastSuccess.Load())
	switch {
	case !ok:
		h.Shard.SetValidation(h.Entry, entries.FailedAt(nextSecond(now), false))
	case success < last.at: // the source may be down
	case last.isLasting: // the fallback has ended; keep the time from wrapping around
		h.Shard.SetValidation(h.Entry, entries.FailedAt(int64(success/time.Second), true))
	case now-last.at >= minFailureTime:
		h.Shard.SetValidation(h.Entry, entries.FailedAt(nextSecond(now), true))
	}
}

// failureOf returns what recordFailure has noted for the entry of h. It ignores a failure from an earlier doubt: if
// that was only for lack of a leader, it has ended without a reload.
func (l *loader) failureOf(h *kv.Hit) (_ failure, ok bool) {
	validation := h.Shard.Validation(h.Entry) // first, so that it is not from the future
	now := l.group.uptime()
	second, isLasting, ok := validation.Failure(nextSecond(now))
	last := failure{time.Duration(second) * time.Second, isLasting}
	return last, ok && now-last.at <= l.TimeInDoubt(h.Shard, h.Key, l.storedAt(h))
}

// nextSecond rounds up, so that a success just before a failure does not seem to follow it.
func nextSecond(uptime time.Duration) int64 { return int64(uptime/time.Second) + 1 }
