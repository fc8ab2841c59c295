package command

import (
	"bytes"
	"slices"
	"testing"
)

func TestDropOverdue(t *testing.T) {
	const millisecond = 1_000_000
	late := AppendClear(nil, 4, Target{Name: "m"})
	due := AppendClear(nil, 5, Target{Name: "m"})
	barrier := AppendBarrier(nil, 0)
	overdue := []byte{byte(Overdue), 0}
	ops := slices.Concat(late, due, late, barrier)
	original := slices.Clone(ops)
	b := Batch{First: 1, Base: millisecond, Count: 4, Ops: ops}
	b.DropOverdue(6 * millisecond)
	if want := slices.Concat(overdue, due, overdue, barrier); !bytes.Equal(b.Ops, want) || b.Check() != nil {
		t.Errorf("got % x (error %v), want % x", b.Ops, b.Check(), want)
	}
	if !bytes.Equal(ops, original) {
		t.Error("the sender's buffer was modified")
	}
}
