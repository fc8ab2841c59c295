package kv

import (
	"fmt"

	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/encoding/value"
	"github.com/inelpandzic/imdgo/internal/errs"
)

// This file detects a handle whose kind of map or type of key differs from the cluster's.

// checkType returns ErrMapMismatch if this node knows the map with another type.
func (m *Map) checkType() error { return m.router.metadataShard().checkType() }

// checkType returns ErrMapMismatch if the map exists with another type.
func (s *Shard) checkType() error { return checkType(s.Table, s.Target.Type) }

func checkType(table *fsm.Table, want command.MapType) error {
	if kind, ok := table.Kind(); ok && kind != want {
		return mismatchError(kind, want)
	}
	return nil
}

// mismatchError returns the error for a map that exists with another type.
func mismatchError(known, want command.MapType) error {
	switch {
	case known.IsInvalidation() && !want.IsInvalidation():
		return fmt.Errorf("%w: map is an invalidation map; open it with OpenInvalidationMap, or use another name",
			errs.ErrMapMismatch)
	case known.IsPartitioned() && !want.IsPartitioned():
		return fmt.Errorf("%w: map is partitioned; open it with OpenPartitionedMap, or use another name",
			errs.ErrMapMismatch)
	case !known.IsPartitioned() && want.IsPartitioned(), !known.IsInvalidation() && want.IsInvalidation():
		return fmt.Errorf("%w: map is replicated; open it with OpenMap, or use another name", errs.ErrMapMismatch)
	}
	kindOf := func(t command.MapType) value.KeyKind { return value.KeyKind(t.EntryType().KeyKind()) }
	if kindOf(known).IsStruct() && kindOf(want).IsStruct() && kindOf(known) != kindOf(want) {
		return fmt.Errorf("%w: map has struct keys whose fields differ in name, order or kind; "+
			"open it with its own key type, or give a new map another name", errs.ErrMapMismatch)
	}
	describe := func(t command.MapType) string {
		text := kindOf(t).String() + " keys"
		if t&command.KeyedFlag != 0 {
			text += " that implement PartitionKeyer"
		}
		return text
	}
	return fmt.Errorf("%w: map has %s, not %s; open it with its own key type, or give a new map another name",
		errs.ErrMapMismatch, describe(known), describe(want))
}
