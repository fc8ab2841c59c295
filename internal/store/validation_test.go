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

func TestFailureIsDistinctAndSurvivesWraparound(t *testing.T) {
	for _, want := range []int64{0, 1, lasting - 1, lasting, 100*lasting + 5} {
		for _, wantLasting := range []bool{false, true} {
			v := FailedAt(want, wantLasting)
			if got, isLasting, ok := v.Failure(want + lasting - 1); got != want || isLasting != wantLasting || !ok {
				t.Errorf("got second %d, %v, %v; want %d, %v", got, isLasting, ok, want, wantLasting)
			}
			if _, ok := v.Second(want); ok || v == Superseded {
				t.Errorf("the failure %#x counts as another validation", v)
			}
		}
	}
	for _, v := range []Validation{0, Superseded, RevalidatedAt(revalidated - 1)} {
		if _, _, ok := v.Failure(1); ok {
			t.Errorf("%#x counts as a failure", v)
		}
	}
}

func TestFailureLeavesAnEntrySuperseded(t *testing.T) {
	e := newEntry("k")
	e.value.Store(NewValue(Header{Version: 8}, nil, nil))
	e.SetValidation(8, Superseded)
	e.SetValidation(8, FailedAt(1, false))
	if got := e.Validation(); got != Superseded {
		t.Errorf("got validation %#x, want Superseded", got)
	}
}
