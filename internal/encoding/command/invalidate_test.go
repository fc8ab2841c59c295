package command

import (
	"slices"
	"testing"
)

func TestInvalidateHoldsOnlyRemovals(t *testing.T) {
	half := operation{kind: Delete, keys: make([]string, MaxElements/2)}
	tags := operation{kind: DeleteTagged, keys: slices.Repeat([]string{"8 bytes."}, MaxInvalidatedTags)}
	for name, removals := range map[string][]operation{
		"a write":           {{kind: Set, key: "k"}},
		"an Invalidate":     {{kind: Invalidate}},
		"an internal map":   {{kind: Clear, target: Target{Name: "\x00placement"}}},
		"declared options":  {{kind: Clear, target: Target{Declared: true}}},
		"a timeout":         {{kind: Clear, timeout: 1}},
		"too many elements": {half, half},
		"too many tags":     {tags, {kind: DeleteTagged, keys: tags.keys[:1]}},
	} {
		batch := batchOf(operation{kind: Invalidate, removals: removals})
		if batch.Check() == nil {
			t.Errorf("an Invalidate with %s is accepted", name)
		}
	}
	batch := batchOf(operation{kind: Invalidate, removals: []operation{half, tags}})
	if err := batch.Check(); err != nil {
		t.Errorf("an Invalidate with the most tags is rejected: %v", err)
	}
}
