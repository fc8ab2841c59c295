package group

import (
	"context"
	"fmt"

	"github.com/inelpandzic/imdgo/forward"
	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/encoding/value"
)

// A Record is a value that imdgo keeps for its own use in a group's replicated state, as the only entry of
// an internal map. It is never evicted. Only the leader may write records, because all nodes depend on
// them.
type Record struct {
	writes *forward.Queue
	table  *fsm.Table
	target command.Target
	ttl    command.TTL
}

// Record returns the named record. The name must satisfy [command.IsInternal].
func (g *Group) Record(name string, ttl command.TTL) *Record {
	target := command.Target{Type: command.NewMapType(uint64(value.String)), Name: name, Declared: true}
	return &Record{writes: g.Writes, table: g.State.Table(name), target: target, ttl: ttl}
}

// Watch returns a channel that is signaled when the value may have changed.
func (r *Record) Watch() <-chan struct{} { return r.table.Watch(r.target.Type).Changed }

// Load returns the value and its version from the local state. The version is 0 if there is no value.
func (r *Record) Load() (b []byte, version uint64) {
	_, v := r.table.Lookup(r.target.Type, "")
	if v == nil {
		return nil, 0
	}
	return v.Bytes(), v.Version()
}

// Replace sets the value to b if its current version is oldVersion, and reports whether it did. It creates
// the record's map if necessary. This node must be the leader.
func (r *Record) Replace(ctx context.Context, oldVersion uint64, b []byte) (replaced bool, err error) {
	for {
		outcome, err := r.writes.DoAsLeader(ctx, len(b), func(dst []byte, timeout uint64) []byte {
			return command.AppendSetIfVersion(dst, timeout, r.target, "", oldVersion, r.ttl, b, nil)
		})
		switch {
		case err != nil:
			return false, err
		case outcome.Code == command.Applied:
			return true, nil
		case outcome.Code == command.ConditionFailed:
			return false, nil
		case outcome.Code != command.NotDeclared:
			return false, fmt.Errorf("writing record %q: unexpected result code %d", r.target.Name, outcome.Code)
		}
		_, err = r.writes.DoAsLeader(ctx, 0, func(dst []byte, timeout uint64) []byte {
			option := command.Option{Field: command.FieldPolicy, Value: uint64(command.Essential)}
			return command.AppendDeclare(dst, timeout, r.target, []command.Option{option})
		})
		if err != nil {
			return false, err
		}
	}
}
