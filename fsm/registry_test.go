package fsm

import (
	"fmt"
	"testing"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
)

var sessionsID = MapID{sessions.Name, sessions.Type}

func process(member string, origin uint64) command.Process {
	return command.Process{Member: member, Origin: origin}
}

// maxEntries returns an option set that limits a map to n entries, or an empty set if n is 0.
func maxEntries(n uint64) (s command.OptionSet) {
	if n == 0 {
		return s
	}
	return s.With(command.Option{Field: command.FieldEntries, Value: n})
}

func registerLimit(p command.Process, n uint64) op {
	return command.AppendRegister(nil, timeout, sessions,
		&command.Declaration{Process: p, Options: maxEntries(n), Schemas: []uint32{uint32(p.Origin)}})
}

func retireAll(processes ...command.Process) op {
	return command.AppendRetire(nil, timeout, processes)
}

func setLimit(cluster, index, n uint64) op {
	return command.AppendSetOptions(nil, timeout, sessions, command.Revision{Cluster: cluster, Index: index},
		maxEntries(n))
}

func TestRegistryDeterminesOptions(t *testing.T) {
	a, b := process("a", 1), process("b", 2)
	restarted, rejoined := process("a", 4), process("d", 1)
	write, drop := set("k", "v", command.TTL{}), command.AppendDrop(nil, timeout, sessions.Name)
	otherType := command.AppendRegister(nil, timeout, command.Target{Name: sessions.Name, Type: sessions.Type + 1},
		&command.Declaration{Process: b, Options: maxEntries(20)})
	for name, test := range map[string]struct {
		ops  []op // applied after process a has registered a limit of 10 and the map was created
		want int64
	}{
		"applied on creation":       {nil, 10},
		"the last declaration wins": {[]op{registerLimit(b, 20)}, 20},
		"a repetition does not win": {[]op{registerLimit(b, 20), registerLimit(a, 10)}, 20},
		"a rejoin does not win": {
			[]op{registerLimit(b, 20), registerLimit(rejoined, 10), retireAll(a)}, 20,
		},
		"an omission does not win":          {[]op{registerLimit(b, 0)}, 10},
		"rollback":                          {[]op{registerLimit(b, 20), retireAll(b)}, 10},
		"default if no process declares it": {[]op{registerLimit(b, 0), retireAll(a)}, 0},
		"kept if no process has it open":    {[]op{registerLimit(b, 0), retireAll(a, b)}, 10},
		"kept until it is opened":           {[]op{retireAll(a), registerLimit(b, 0)}, 0},
		"a restart replaces":                {[]op{registerLimit(restarted, 0)}, 0},
		"another type has no effect":        {[]op{otherType}, 10},
		"clear keeps options":               {[]op{clearMap()}, 10},
		"drop keeps declared options":       {[]op{drop, write}, 10},
		"drop removes kept options":         {[]op{retireAll(a), drop, write}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			r := newReplica(t)
			r.do(1, registerLimit(a, 10))
			if len(r.Maps()) != 0 {
				t.Fatal("a registration has created the map")
			}
			for _, op := range append([]op{write}, test.ops...) {
				r.do(1, op)
				if restoredHash(t, snapshotOf(t, r.Machine)) != r.hash() {
					t.Fatal("the snapshot differs from the state")
				}
			}
			if got := r.Maps()[0].MaxEntries; got != test.want {
				t.Errorf("MaxEntries = %d, want %d", got, test.want)
			}
		})
	}
}

// A lagging node sends a partition outdated options for the map.
func TestPartitionIgnoresOlderOptions(t *testing.T) {
	r := newReplica(t)
	r.do(1, setLimit(1, 8, 10), set("k", "v", command.TTL{}), setLimit(1, 7, 20))
	if got := r.Maps()[0].MaxEntries; got != 10 {
		t.Errorf("MaxEntries = %d after an older revision, want 10", got)
	}
	r.do(1, setLimit(2, 1, 0))
	if got := r.Maps()[0].MaxEntries; got != 0 {
		t.Errorf("MaxEntries = %d after a revision of another cluster, want 0", got)
	}
}

func TestRegistrantsAreBounded(t *testing.T) {
	r := newReplica(t)
	var ops []op
	for i := range uint64(maxRegistrants + 1) {
		ops = append(ops, registerLimit(process(fmt.Sprint(i), i), 0))
	}
	expect(t, "one process too many", r.do(1, ops...)[maxRegistrants:], command.TooLarge, 0)
	if n := len(r.Registry.Registration(sessionsID).Registrants); n != maxRegistrants {
		t.Errorf("%d registrants, want %d", n, maxRegistrants)
	}
}

func TestDropIfUnused(t *testing.T) {
	a := process("a", 1)
	create, write := clearMap(), set("k", "v", command.TTL{})
	otherType := command.Target{Name: sessions.Name, Type: sessions.Type + 1}
	openOther := command.AppendRegister(nil, timeout, otherType, &command.Declaration{Process: a})
	for name, test := range map[string]struct {
		ops    []op
		code   command.Code
		exists bool
	}{
		"missing":                {nil, command.Applied, false},
		"empty":                  {[]op{create}, command.Applied, false},
		"with an entry":          {[]op{write}, command.ConditionFailed, true},
		"open":                   {[]op{create, registerLimit(a, 0)}, command.ConditionFailed, true},
		"no longer open":         {[]op{create, registerLimit(a, 10), retireAll(a)}, command.Applied, false},
		"open with another type": {[]op{create, openOther}, command.Applied, false},
		"replaced":               {[]op{command.AppendClear(nil, timeout, otherType)}, command.Applied, true},
	} {
		t.Run(name, func(t *testing.T) {
			r := newReplica(t)
			for _, op := range test.ops {
				r.do(1, op)
			}
			drop := command.AppendDropIfUnused(nil, timeout, sessions.Name, sessions.Type)
			expect(t, "Drop", r.do(1, drop), test.code, 0)
			if exists := len(r.Maps()) > 0; exists != test.exists {
				t.Errorf("the map exists: %v, want %v", exists, test.exists)
			}
			if restoredHash(t, snapshotOf(t, r.Machine)) != r.hash() {
				t.Error("the snapshot differs from the state")
			}
		})
	}
}
