package kv

import (
	"testing"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
)

// An index out of range would stop the node.
func TestEveryKindOfOperationCanBeCounted(t *testing.T) {
	const lastKind = ^command.Kind(0)
	s := Shard{counters: new(Counters)}
	s.count(lastKind, nil)
	if n := s.counters.Writes[lastKind].Load(); n != 1 {
		t.Errorf("counted %d writes, want 1", n)
	}
}
