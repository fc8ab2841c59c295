package store

import "testing"

func TestValidationLeavesOtherBitsAlone(t *testing.T) {
	e := newEntry("k")
	e.value.Store(NewValue(Header{Version: 7}, nil, nil))
	e.MarkForRenewal()
	e.countRead()
	for _, v := range []Validation{RevalidatedAt(revalidated - 1), Superseded, RevalidatedAt(0), 0} {
		e.SetValidation(7, v)
		if got := e.Validation(); got != v {
			t.Errorf("got validation %#x, want %#x", got, v)
		}
	}
	if got := e.localBits.Load(); got != renewalBit|1<<readCounterShift {
		t.Errorf("the local bits are %#x", got)
	}
}

func TestValidationAppliesToOneVersion(t *testing.T) {
	e := newEntry("k")
	e.value.Store(NewValue(Header{Version: 8}, nil, nil))
	e.SetValidation(8, Superseded)
	e.SetValidation(7, RevalidatedAt(1))
	if got := e.Validation(); got != Superseded {
		t.Errorf("got validation %#x, want Superseded", got)
	}
}

func TestSecondOfRevalidationSurvivesWraparound(t *testing.T) {
	for _, want := range []int64{0, 1, revalidated - 1, revalidated, 100*revalidated + 5} {
		for _, later := range []int64{0, 60, revalidated - 1} {
			got, ok := RevalidatedAt(want).Second(want + later)
			if got != want || !ok {
				t.Errorf("%d s later, got second %d, %v; want %d", later, got, ok, want)
			}
		}
	}
	if _, ok := Superseded.Second(1); ok {
		t.Error("Superseded counts as revalidated")
	}
}
