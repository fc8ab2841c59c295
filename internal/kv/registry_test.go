package kv

import (
	"slices"
	"testing"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
)

func TestHandlesShareOneDeclaration(t *testing.T) {
	s := NewStore(nil)
	open := func(version uint32, options ...command.Option) *command.Declaration {
		m := &Map{Store: s, Name: "m", Schema: Schema{SchemaVersion: version, Versioned: true}}
		return m.open(0, options).declaration.Load()
	}
	ttl := command.Option{Field: command.FieldTTL, Value: 1}
	open(7, ttl)
	open(8)
	if d := open(7); !slices.Equal(d.Schemas, []uint32{7, 8}) || d.Options != (command.OptionSet{}).With(ttl) {
		t.Errorf("the declaration is %+v, want both versions and the TTL", d)
	}
	for version := range uint32(100) {
		if d := open(100 + version); len(d.Schemas) > command.MaxSchemas || !slices.Contains(d.Schemas, 100+version) {
			t.Fatalf("the versions are %v, want the newest %d", d.Schemas, command.MaxSchemas)
		}
	}
}
