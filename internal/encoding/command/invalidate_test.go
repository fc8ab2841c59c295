package command

import "testing"

func TestInvalidateHoldsOnlyRemovals(t *testing.T) {
	half := operation{kind: Delete, keys: make([]string, MaxElements/2)}
	for name, removals := range map[string][]operation{
		"a write":           {{kind: Set, key: "k"}},
		"an Invalidate":     {{kind: Invalidate}},
		"an internal map":   {{kind: Clear, target: Target{Name: "\x00placement"}}},
		"declared options":  {{kind: Clear, target: Target{Declared: true}}},
		"a timeout":         {{kind: Clear, timeout: 1}},
		"too many elements": {half, half},
	} {
		batch := batchOf(operation{kind: Invalidate, removals: removals})
		if batch.Check() == nil {
			t.Errorf("an Invalidate with %s is accepted", name)
		}
	}
}
