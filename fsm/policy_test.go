package fsm

import (
	"fmt"
	"testing"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
)

// Writes, removals and evictions reach entries on both sides of the cursor, and a second change interrupts the first.
func TestPolicyChangesInSteps(t *testing.T) {
	const n = 10 * migrationStep
	r := newReplica(t)
	var pairs []string
	for i := range n {
		pairs = append(pairs, fmt.Sprint(i), "v")
	}
	r.do(0, setMany(noTTL, pairs...))
	s := r.state.maps[sessions.Name]

	for round, p := range []command.Policy{command.LRU, command.NoEviction, command.S3FIFO, command.LRU} {
		option := command.Option{Field: command.FieldPolicy, Value: uint64(p)}
		r.do(0, command.AppendDeclare(nil, timeout, sessions, []command.Option{option}))
		if !s.migration.isRunning() {
			t.Fatalf("policy %d: one log entry has moved all %d entries", p, n)
		}
		var decisions command.Decisions
		for _, i := range []int{round, n - 1 - round} {
			_, version := s.peek([]byte(fmt.Sprint(i)))
			decisions.Victims.Add(sessions.Name, fmt.Sprint(i), version)
		}
		decisions.Victims.Done()
		decisions.Victims.Headroom = r.state.target
		before := s.entries.Len()
		r.apply(0, &decisions)
		if evicted := before - s.entries.Len(); (evicted == 2) != (p != command.NoEviction) {
			t.Errorf("policy %d: %d entries were evicted", p, evicted)
		}
		r.do(0, del(fmt.Sprint(10+round), fmt.Sprint(n-10-round)), set(fmt.Sprint("new", round), "v", noTTL),
			set("20", zeros[:100*(round+1)], noTTL), set(fmt.Sprint(n-20), zeros[:100*(round+1)], noTTL))
		if p == command.NoEviction {
			continue
		}
		for range n / migrationStep {
			r.do(0, barrier())
		}
		if got := int64(s.policy.Len()); got != s.entries.Len() || s.migration.isRunning() {
			t.Errorf("policy %d holds %d of %d entries, and the migration is %v", p, got, s.entries.Len(), s.migration)
		}
	}
}

// newMigratingLeader returns a full cache of 30 flags and many pages, whose policy has just changed.
func newMigratingLeader(t *testing.T) *leader {
	l := newLeader(t, 1)
	l.fillMaps(30, "flags")
	l.fillMaps(12*migrationStep, "pages")
	l.limitTo(l.Account().Used)
	l.proposeAll(declarePolicy("pages", command.LRU))
	if !l.Planner.Rebuilding() {
		t.Fatal("the leader would not advance the migration without writes")
	}
	return l
}

func TestLargeWriteDuringMigrationSparesTinyMaps(t *testing.T) {
	l := newMigratingLeader(t)
	large := put(mapNamed("pages"), "large", 1<<20)
	for l.propose(command.Decisions{}, large)[0].Code == command.Retry {
		if l.Index() > 1000 {
			t.Fatal("the write finds no room")
		}
	}
	if n := l.stateOf("flags").entries.Len(); n != 30 {
		t.Errorf("%d of 30 flags are left", n)
	}
}

func TestWritesDuringMigrationOutlastOlderEntries(t *testing.T) {
	l := newMigratingLeader(t)
	var keys []string
	for l.Planner.Rebuilding() || l.Planner.Shrinking() {
		keys = append(keys, fmt.Sprint("new", len(keys)))
		l.proposeAll(put(mapNamed("pages"), keys[len(keys)-1], 1000))
	}
	for _, key := range keys {
		if e, _ := l.stateOf("pages").peek([]byte(key)); e == nil {
			t.Errorf("%s of %d new entries was evicted", key, len(keys))
		}
	}
}
