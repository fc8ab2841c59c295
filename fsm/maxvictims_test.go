package fsm

import (
	"fmt"
	"strings"
	"testing"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
)

// The log contains the keys of the victims, so their total size is limited. The list may exceed
// the limit by one key. A map at its own limit gets victims even if other maps could fill the
// list.
func TestVictimListIsBoundedInBytes(t *testing.T) {
	const maxBytes, key = 10_000, 1000
	r := newReplica(t)
	target := func(name string) command.Target { return command.Target{Type: sessions.Type, Name: name} }
	for _, name := range []string{"large", "own"} { // "own" has the younger entries
		for i := range 100 {
			r.do(0, command.AppendSet(nil, command.Set, timeout, target(name), fmt.Sprint(strings.Repeat("k", key), i),
				command.TTL{}, nil, nil))
		}
	}
	r.do(0, command.AppendDeclare(nil, timeout, target("own"),
		[]command.Option{{Field: command.FieldEntries, Value: 1}}))
	full := &command.Decisions{Limit: command.Budget{Member: "n1", Bytes: r.Account().Used}}
	if err := r.Apply(r.Index()+1, entryOf(0, 0, full)); err != nil {
		t.Fatal(err)
	}
	for range 50 { // the order of the maps is random
		v := command.Victims{MaxBytes: maxBytes}
		r.Planner.AddVictims(&v, 1<<20)
		if v.Len() < maxBytes-key || v.Len() > maxBytes+2*key {
			t.Fatalf("the victims take %d bytes, want about %d", v.Len(), maxBytes)
		}
		victims := map[string]int{}
		_ = v.Runs(func(name []byte, l command.VictimList) {
			for _, _, ok := l.Next(); ok; _, _, ok = l.Next() {
				victims[string(name)]++
			}
		})
		if victims["own"] < 3 {
			t.Fatalf("victims by map = %v, want at least 3 from map own", victims)
		}
	}
}
