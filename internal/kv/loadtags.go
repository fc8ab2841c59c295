package kv

import (
	"cmp"
	"context"
)

// This file implements the tags by which an invalidation map removes the tracking entries of a key.

// KeyTag returns the tag that all tracking entries of a key in an invalidation map have. Operators type it.
//
// It counts among the tags of an entry, so a value may have one fewer of its own. A key whose tag would exceed
// MaxTagLength is never cached.
func (m *Map) KeyTag(keyText string) string { return "imdgo.key/" + m.Name + "/" + keyText }

// budgetPerKeyTag keeps the tags of [Map.InvalidateKeyTags] within a quarter of [pendingMemory.Limit]. Each takes up
// to 16 bytes.
const budgetPerKeyTag = 4 * 64 * 16

// InvalidateKeyTags is [Engine.InvalidateTags] for tags that only entries of m carry. If too many tags are pending, it
// invalidates all of m instead. The queue would otherwise overflow, and remove the tagged entries of all maps.
func (m *Map) InvalidateKeyTags(ctx context.Context, tags []string) error {
	eng := m.Engine
	running := eng.numKeyTags.Add(int64(len(tags)))
	defer eng.numKeyTags.Add(-int64(len(tags)))
	mayOverflow := !eng.IsClient() && running+eng.invalidations.Tags().Len() > eng.node.MemoryBudget()/budgetPerKeyTag
	if mayOverflow && len(tags) > 0 {
		return m.InvalidateAll(ctx)
	}
	_, err := eng.InvalidateTags(ctx, tags)
	if err == nil && eng.IsClient() {
		err = m.sendKeys(ctx, []Key{{}}) // has no entry, but makes the cluster check the map's type
	}
	return m.Wrap("invalidating entries", cmp.Or(err, m.checkType()))
}
