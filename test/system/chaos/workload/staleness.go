package workload

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/inelpandzic/imdgo/test/system/chaos/call"
)

// rowBounds tracks, for each key, the minimum database version that a lookup may return, given the
// invalidations so far.
//
// Invalidate returns nil whether or not the removal has been applied. An invalidation is confirmed once its
// process reports that nothing is pending. If the process dies first, the invalidation may be lost.
type rowBounds struct {
	own         map[processMapKey]lowerBound // bounds from a process's own invalidations, which apply to it immediately
	unconfirmed map[process][]*Event         // invalidations that may still be pending on each process
	confirmed   map[mapKey][]confirmation    // in ascending order of both time and version
	byTags      map[int64]bool               // the versions whose invalidations include an InvalidateTags
}

type processMapKey struct {
	process
	mapKey
}

// confirmation is an invalidation that is known to have been applied.
type confirmation struct {
	lowerBound
	at time.Duration // when its process reported that nothing was pending
}

// checkStaleness checks the values of all lookups against the invalidations that precede them.
func checkStaleness(calls []*Event) (found *Violation) {
	s := rowBounds{map[processMapKey]lowerBound{}, map[process][]*Event{}, map[mapKey][]confirmation{},
		taggedVersions(calls)}
	chronological(calls, func(e *Event) {
		if found == nil && e.Result.Outcome == call.Done {
			found = s.check(e)
		}
	}, func(e *Event) {
		if e.Result.Outcome == call.Done && (isInvalidation(e) || e.Call.Kind == call.Pending) {
			s.record(e)
		}
	})
	return found
}

// record notes the result of an invalidation or a Pending call.
func (s *rowBounds) record(e *Event) {
	p := e.process()
	for _, key := range invalidatedBy(e) {
		f := s.own[processMapKey{p, key}]
		f.raise(e.Call.Value, e)
		s.own[processMapKey{p, key}] = f
	}
	s.unconfirmed[p] = slices.DeleteFunc(append(s.unconfirmed[p], e), func(earlier *Event) bool {
		// Excuse: linearizable reads, reads with MaxStaleness and the final reads may ignore an invalidation until its
		// process reports that nothing is pending. It may be pending, or die with its process; see
		// docs/limits.md#pending-invalidations.
		if e.Result.Pending > 0 || (earlier != e && earlier.EndSeq > e.StartSeq) {
			return earlier.Call.Kind == call.Pending
		}
		for _, key := range invalidatedBy(earlier) {
			if all := s.confirmed[key]; len(all) == 0 || all[len(all)-1].value < earlier.Call.Value {
				s.confirmed[key] = append(all, confirmation{lowerBound{earlier.Call.Value, earlier}, e.To})
			}
		}
		return true
	})
}

// check checks a call against the invalidations that had returned at its start.
func (s *rowBounds) check(e *Event) *Violation {
	for _, key := range e.Call.Keys {
		version, found := e.Result.Values[key]
		if e.Call.Kind == call.Read || e.Call.Kind == call.Load {
			version = e.Result.Value
			found = true
		}
		if !found && e.Call.Kind == call.LoadMany {
			return violation("GetOrLoadMany omitted a key that the database holds", e)
		} else if !found {
			continue
		}
		stale := func(reason string, f lowerBound) *Violation {
			return violation(fmt.Sprintf("%v returned a stale value %s (key %s of the map %s)", e.Call.Kind, reason,
				key, e.Call.Map), f.cause, e)
		}
		if f := s.own[processMapKey{e.process(), mapKey{e.Call.Map, key}}]; version < f.value && s.appliesTo(f, e) {
			return stale("after an invalidation on the same node", f)
		}
		lag, reason, ok := maxLag(e)
		for _, c := range slices.Backward(s.confirmed[mapKey{e.Call.Map, key}]) {
			if !ok || version >= c.value {
				break
			}
			if c.at+lag <= e.From && s.appliesTo(c.lowerBound, e) {
				return stale(reason, c.lowerBound)
			}
		}
	}
	return nil
}

func taggedVersions(calls []*Event) map[int64]bool {
	versions := map[int64]bool{}
	for _, e := range calls {
		if e.Call.Kind == call.InvalidateTags {
			versions[e.Call.Value] = true
		}
	}
	return versions
}

// appliesTo reports whether a bound holds for a lookup. A release without TagsFunc may serve entries without tags,
// which InvalidateTags does not remove, and pages that were built from them. A page and its row are invalidated with
// the same version.
func (s *rowBounds) appliesTo(f lowerBound, e *Event) bool {
	// Excuse: a release without TagsFunc may serve an entry that was invalidated by tag, or a page of such a row,
	// because its entries may lack tags; see docs/deploying.md#added-or-changed-tags.
	mayLackTags := e.Result.Release.Untagged && strings.Contains(e.Call.Map, call.Tagged)
	if !mayLackTags {
		return true
	}
	_, isPage := call.SourceOf(e.Call.Map)
	if isPage {
		return !s.byTags[f.value]
	}
	return f.cause.Call.Kind != call.InvalidateTags
}

// checkNestedLookups checks that a load function gets no row that its own node had invalidated. A page may hold such
// a row until it is invalidated itself.
func checkNestedLookups(run *Run, calls []*Event) *Violation {
	own := map[processMapKey][]*Event{}
	for _, e := range only(calls, func(e *Event) bool { return e.Result.Outcome == call.Done }) {
		for _, key := range invalidatedBy(e) {
			own[processMapKey{e.process(), key}] = append(own[processMapKey{e.process(), key}], e)
		}
	}
	for _, e := range calls {
		for _, l := range e.Result.Lookups {
			start := time.Unix(0, l.Version).Sub(run.Start)
			ignoresTags := e.Result.Release.Untagged
			for key, version := range l.Values {
				all := own[processMapKey{e.process(), mapKey{l.Map, key}}]
				i := slices.IndexFunc(all, func(o *Event) bool {
					isExcused := ignoresTags && o.Call.Kind == call.InvalidateTags
					return o.To < start && version < o.Call.Value && !isExcused
				})
				if i >= 0 {
					return violation(fmt.Sprintf("a nested call at %.6f s returned a stale value after an "+
						"invalidation on the same node (key %s of the map %s)", start.Seconds(), key, l.Map), all[i], e)
				}
			}
		}
	}
	return nil
}

// maxLag returns how long after a removal a lookup may still return the value. It reports false if
// there is no limit.
func maxLag(e *Event) (lag time.Duration, reason string, ok bool) {
	switch {
	case e.Call.Linearizable:
		return 0, "although it is linearizable", true
	case e.Call.Timeout == finalTimeout:
		return 0, "although no invalidation was pending", true
	case strings.HasSuffix(e.Call.Map, call.BoundedRows):
		return call.MaxStaleness + 1, "beyond MaxStaleness", true
	}
	return 0, "", false
}
