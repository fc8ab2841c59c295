package fsm

import "testing"

func TestHeadroomShrinksBesidePinnedEntries(t *testing.T) {
	for pinned, want := range map[int64]int64{0: 300, 450: 150, 900: 0, 1200: 0} {
		if got := Headroom(1200, pinned); got != want {
			t.Errorf("Headroom(1200, %d) = %d, want %d", pinned, got, want)
		}
	}
}
