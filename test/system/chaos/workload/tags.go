package workload

import (
	"slices"

	"github.com/inelpandzic/imdgo/test/system/chaos/call"
)

// The tags workload is a variant of [invalidations]. Each value is built from several database rows, and
// has one tag per row. Most changes to the database are followed by InvalidateTags, which affects all maps, and
// the others by Invalidate.

// joinKeys are the keys of the tagged maps. Each names the rows of its value; see [call.TagsOf].
var joinKeys = []string{"0", "0+1", "1+2", "2+3+4", "4+5", "5"}

// taggedMaps lists the replicated maps with tags, followed by the partitioned ones.
var taggedMaps = slices.Concat(withPrefix(call.Tagged, rowMaps), withPrefix(call.Partitioned+call.Tagged, rowMaps))

// taggedInvalidationMaps lists the invalidation maps with tags.
var taggedInvalidationMaps = withPrefix(call.Invalidation+call.Tagged, invalidationRowMaps)

func withPrefix(prefix string, names []string) (prefixed []string) {
	for _, name := range names {
		prefixed = append(prefixed, prefix+name)
	}
	return prefixed
}

// byTags returns a call that invalidates each of the keys of a map by one of its tags.
func byTags(c *Client, name string, keys []string) call.Call {
	req := call.Call{Kind: call.InvalidateTags}
	for _, key := range keys {
		tags := call.TagsOf(name, key)
		req.Keys = append(req.Keys, tags[c.IntN(len(tags))])
	}
	return req
}

// taggedWith returns the entries that have any of the tags.
func taggedWith(tags []string) (entries []mapKey) {
	isInvalidated := func(tag string) bool { return slices.Contains(tags, tag) }
	names := slices.Concat(taggedMaps, taggedInvalidationMaps)
	for _, key := range joinKeys {
		for _, name := range names {
			if slices.ContainsFunc(call.TagsOf(name, key), isInvalidated) {
				entries = append(entries, mapKey{name, key})
			}
		}
	}
	return entries
}
