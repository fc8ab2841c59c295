package invalidation

import (
	"slices"
	"sort"
	"strings"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
)

// This file holds the keys and tags of a batch, and keeps their [Set] up to date. Whatever moves or widens is counted
// in its new place before it leaves the old one, because readers consult a Set without the mutex.

// pendingKeyCost is the memory that a pending key uses in addition to its own length, in bytes.
const pendingKeyCost = 96

// A keyList holds the distinct keys of one map in one part.
type keyList struct {
	m        Map
	keys     []string          // in the order of their first invalidation
	routes   map[string]uint64 // the [Key.Route] of each
	keyBytes int               // their total length
	all      bool              // the list stands for all keys of the map, and holds none
	replaced int               // the number of invalidated keys that all has replaced
}

func newKeyList(m Map) *keyList {
	m.Set.holders.Add(1)
	return &keyList{m: m}
}

func (l *keyList) contains(key string) bool {
	_, ok := l.routes[key]
	return ok || l.all
}

func (l *keyList) add(key Key) {
	if l.all {
		l.replaced++
	}
	if l.contains(key.Encoded) {
		return
	}
	if l.routes == nil {
		l.routes = make(map[string]uint64)
	}
	l.keys = append(l.keys, key.Encoded)
	l.routes[key.Encoded] = key.Route
	l.keyBytes += len(key.Encoded)
	l.m.Set.keyBucket(key.Encoded).Add(1)
}

// addCopy is like add, for a key that may alias the caller's buffer.
func (l *keyList) addCopy(key Key) { l.add(Key{strings.Clone(key.Encoded), key.Route}) }

// merge moves the contents of from to l, and releases from.
func (l *keyList) merge(from *keyList) {
	if from.all {
		l.widen()
	}
	l.replaced += from.replaced
	for _, key := range from.keys {
		l.add(Key{key, from.routes[key]})
	}
	from.release()
}

// widen makes the list stand for all keys of its map.
func (l *keyList) widen() {
	if !l.all {
		l.m.Set.wildcards.Add(1)
	}
	l.all = true
	l.replaced += len(l.keys)
	l.dropKeys()
}

// release removes the list from its Set. It must not be used afterwards.
func (l *keyList) release() {
	l.dropKeys()
	if l.all {
		l.m.Set.wildcards.Add(-1)
	}
	l.m.Set.holders.Add(-1)
}

func (l *keyList) dropKeys() {
	for _, key := range l.keys {
		l.m.Set.keyBucket(key).Add(-1)
	}
	l.keys = nil
	l.routes = nil
	l.keyBytes = 0
}

// memory returns the bytes that the keys take.
func (l *keyList) memory() int64 { return int64(pendingKeyCost*len(l.keys) + l.keyBytes) }

// countNotIn returns the number of keys that other, which may be nil, does not list.
func (l *keyList) countNotIn(other *keyList) int {
	n := len(l.keys)
	if other == nil {
		return n
	}
	for _, key := range l.keys {
		if _, ok := other.routes[key]; ok {
			n--
		}
	}
	return n
}

// A tagList holds the distinct tags of a batch.
type tagList struct {
	set      *Set
	hashes   []uint64 // in ascending order
	replaced int      // the number of invalidated tags that the scope allTags has replaced
}

// add adds tags, which are distinct and in ascending order. It works in place if the list has spare capacity.
func (l *tagList) add(tags []uint64) {
	var added []uint64
	for _, tag := range tags {
		if !containsTag(l.hashes, tag) {
			added = append(added, tag)
			l.set.bucket(tag).Add(1)
		}
	}
	end := len(l.hashes) // l.hashes[:end] have not moved yet
	l.hashes = append(l.hashes, added...)
	for smaller, tag := range slices.Backward(added) {
		i, _ := slices.BinarySearch(l.hashes[:end], tag)
		copy(l.hashes[i+smaller+1:], l.hashes[i:end])
		l.hashes[i+smaller] = tag
		end = i
	}
}

// share returns the tags in a slice that add will not modify.
func (l *tagList) share() []uint64 {
	l.hashes = slices.Clip(l.hashes)
	return l.hashes
}

func (l *tagList) drop() {
	for _, tag := range l.hashes {
		l.set.bucket(tag).Add(-1)
	}
	l.hashes = nil
}

// memory returns the bytes that the tags take.
func (l *tagList) memory() int64 { return int64(command.TagSize * cap(l.hashes)) }

// countNotIn returns the number of tags that are not among sorted.
func (l *tagList) countNotIn(sorted []uint64) (n int) {
	for _, tag := range l.hashes {
		if !containsTag(sorted, tag) {
			n++
		}
	}
	return n
}

func containsTag(sorted []uint64, tag uint64) bool {
	_, found := slices.BinarySearch(sorted, tag)
	return found
}

// containsAnyTag reports whether an entry's tags include one of sorted. It searches the longer of the two.
func containsAnyTag(sorted []uint64, tags command.Tags) bool {
	n := tags.Len()
	if len(sorted) < n {
		for _, tag := range sorted {
			i := sort.Search(n, func(i int) bool { return tags.Hash(i) >= tag })
			if i < n && tags.Hash(i) == tag {
				return true
			}
		}
		return false
	}
	for i := range n {
		if containsTag(sorted, tags.Hash(i)) {
			return true
		}
	}
	return false
}
