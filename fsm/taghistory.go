package fsm

import (
	"math"
	"slices"
	"sort"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
)

// The bounds of the number of records in a [TagHistory]. A record takes 8 bytes.
const (
	minTagRecords = 1 << 13
	maxTagRecords = 1 << 16
)

// A TagHistory records recent invalidations of tags, so that a loaded value can be discarded if one of its
// tags was invalidated during the load. A history is needed because the tags, unlike the key, are unknown
// until the load function returns, and so cannot be tracked from the start of the load.
//
// Versions may come from any counter that never decreases. The zero value is an empty history.
type TagHistory struct {
	latest  uint64      // the version of the last invalidation
	records []tagRecord // oldest first
}

type tagRecord struct {
	// tag is the [shortHash] of the tag. A collision needlessly discards a loaded value. If 4,000 invalidations
	// occur during each load, that affects about one load in a million for each of its tags.
	tag uint32
	// gap is this invalidation's version minus that of the previous one. It is capped at math.MaxUint32,
	// which errs on the safe side: older invalidations then look more recent.
	gap uint32
}

// shortHash returns the high half of a tag's hash, which preserves the order of [command.Tags].
func shortHash(tag uint64) uint32 { return uint32(tag >> 32) }

// Add records that the tag with the given hash was invalidated at version. limit is the cache's memory
// limit in bytes. The history uses about 1/512 of it, within the bounds of minTagRecords and maxTagRecords.
func (h *TagHistory) Add(version, tag uint64, limit int64) {
	if n := int(min(max(limit/512/8, minTagRecords), maxTagRecords)); len(h.records) >= n+n/8 {
		h.records = append(make([]tagRecord, 0, n+n/8), h.records[len(h.records)-n:]...)
	}
	h.records = append(h.records, tagRecord{shortHash(tag), uint32(min(version-h.latest, math.MaxUint32))})
	h.latest = version
}

// addAll records the invalidation of all tags.
func (h *TagHistory) addAll(version uint64) { *h = TagHistory{latest: version} }

// First returns the version of the first invalidation of any of the tags after version since, or 0 if there
// was none. If the history does not reach back that far, First conservatively returns since+1.
func (h *TagHistory) First(tags command.Tags, since uint64) (first uint64) {
	if len(tags) == 0 || h.latest <= since {
		return 0
	}
	// A bitmap of the wanted tags rules out most records without a search, even for the largest set.
	const filterWords = 16 * command.MaxTags / 64
	var filter [filterWords]uint64
	for i := range tags.Len() {
		tag := shortHash(tags.Hash(i))
		filter[tag/64%filterWords] |= 1 << (tag % 64)
	}
	version := h.latest
	for _, r := range slices.Backward(h.records) {
		if filter[r.tag/64%filterWords]&(1<<(r.tag%64)) != 0 && containsShortHash(tags, r.tag) {
			first = version
		}
		if version-since <= uint64(r.gap) {
			return first
		}
		version -= uint64(r.gap)
	}
	return since + 1
}

func containsShortHash(tags command.Tags, short uint32) bool {
	i := sort.Search(tags.Len(), func(i int) bool { return shortHash(tags.Hash(i)) >= short })
	return i < tags.Len() && shortHash(tags.Hash(i)) == short
}
