package fsm

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/store"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// leader simulates a leader with one machine. It adds victims to each log entry, and retries an operation
// if the victims were insufficient.
type leader struct {
	*replica
	*rand.Rand
	maxRounds      int // the largest number of rounds for a call of proposeAll
	maxVictimBytes int // the longest list of victims in bytes
}

func newLeader(t testing.TB, seed uint64) *leader {
	return &leader{replica: newReplica(t), Rand: rand.New(rand.NewPCG(seed, 1))}
}

// propose applies a log entry with the leader's choice of victims.
func (l *leader) propose(d command.Decisions, ops ...op) []command.Result {
	l.t.Helper()
	var batches []command.Batch
	bytes := 0
	for _, o := range ops {
		bytes += len(o)
	}
	if len(ops) > 0 {
		batches = append(batches, batchOf(l.Index()+1<<32, 1, 1, 1, ops...))
	}
	l.Planner.AddVictims(&d.Victims, int64(bytes))
	l.maxVictimBytes = max(l.maxVictimBytes, d.Victims.Len())
	l.delivered = l.delivered[:0]
	if err := l.Apply(l.Index()+1, entryOf(1, 0, &d, batches...)); err != nil {
		l.t.Fatal(err)
	}
	return l.delivered
}

// proposeAll logs operations until each has succeeded or failed permanently. A single operation needs a few
// rounds, usually two. Several operations may need one round each.
//
// For example, a map has space for one or two entries, because of its own limit or because maps without
// eviction use the rest. The leader proposes the only evictable entry as a victim, and the first operation
// takes its space. The second operation needs the space of the entry just written, which is not a victim
// yet.
func (l *leader) proposeAll(ops ...op) (codes map[command.Code]int) {
	l.t.Helper()
	codes = make(map[command.Code]int)
	most := 4 + len(ops)
	for round := 1; len(ops) > 0; round++ {
		if round > most {
			l.t.Fatalf("%d operations have no final result after %d rounds", len(ops), round-1)
		}
		l.maxRounds = max(l.maxRounds, round)
		var again []op
		for i, r := range l.propose(command.Decisions{}, ops...) {
			if r.Code == command.Retry {
				again = append(again, ops[i])
			} else {
				codes[r.Code]++
			}
		}
		ops = again
	}
	return codes
}

// canFit reports whether pairs fit into a map after all other evictable entries have been evicted.
func (l *leader) canFit(target command.Target, pairs map[string]int) bool {
	own, total, existing := int64(0), int64(0), int64(0)
	for key, size := range pairs {
		total += store.Cost(len(key), size)
	}
	s := l.Table(target.Name).current.Load()
	if s == nil {
		return total <= l.state.limit
	}
	added := int64(len(pairs))
	total += added * policyCost(s.limits.policy)
	for key := range pairs {
		if e := s.find([]byte(key)); e != nil {
			own += s.costOf(e)
			added--
		}
	}
	inMap, inAll := total, l.state.pinned+total
	if s.policy == nil {
		existing = s.entries.Len()
		inMap, inAll = s.cost-own+total, l.state.pinned-own+total
		if grows := total - own; grows <= 0 && added <= 0 {
			return true
		}
		return inMap <= s.limits.bytes && inAll <= l.state.limit && existing+added <= s.limits.entries
	}
	return inMap <= s.limits.bytes && inAll <= l.state.limit && int64(len(pairs)) <= s.limits.entries
}

// declareMaps declares n maps with different limits and policies.
func (l *leader) declareMaps(n int) (targets []command.Target) {
	for i := range n {
		target := command.Target{Name: fmt.Sprint("map", i)}
		options := []command.Option{{Field: command.FieldPolicy, Value: uint64(i % 3)}}
		switch i % 4 {
		case 1:
			options = append(options, command.Option{Field: command.FieldEntries, Value: 1 + l.Uint64N(200)})
		case 2:
			options = append(options, command.Option{Field: command.FieldBytes, Value: 1 << 16 << l.UintN(6)})
		case 3:
			if i < 8 {
				options[0].Value = uint64(command.NoEviction)
			}
		}
		targets = append(targets, target)
		l.proposeAll(command.AppendDeclare(nil, timeout, target, options))
	}
	return targets
}

// randomSize returns a size from 0 to 1 MiB, mostly a small one.
func (l *leader) randomSize() int { return l.IntN(1 << l.UintN(21)) }

var zeros = strings.Repeat("\x00", 1<<20)

// randomWrite returns a write and the sizes of its values by key.
func (l *leader) randomWrite(target command.Target) (op, map[string]int) {
	if l.IntN(4) > 0 {
		key, size := fmt.Sprint(l.IntN(3000)), l.randomSize()
		return command.AppendSet(nil, command.Set, timeout, target, key, noTTL, []byte(zeros[:size]), nil),
			map[string]int{key: size}
	}
	pairs, sum := make(map[string]int), 0
	for range 1 + l.IntN(1<<l.UintN(9)) {
		if size := l.randomSize() / 8; sum+size < 4<<20 {
			pairs[fmt.Sprint(l.IntN(3000))] = size
			sum += size
		}
	}
	o := op(command.AppendSetMany(nil, timeout, target, noTTL, len(pairs)))
	for key, size := range pairs {
		o = command.AppendPair(o, key, []byte(zeros[:size]), 0, nil)
	}
	return o, pairs
}

// Every write gets its result within a few rounds. The machine rejects a write only if it cannot
// fit even after all possible evictions.
func TestVictimsSufficeAfterFewRounds(t *testing.T) {
	testtier.Standard(t)
	for seed := range testtier.Pick[uint64](2, 8) {
		l := newLeader(t, seed)
		l.propose(command.Decisions{Limit: command.Budget{Member: "n1", Bytes: 1 << 20 << (seed % 5)}})
		targets := l.declareMaps(1 + l.IntN(12))
		codes := make(map[command.Code]int)
		for range 400 {
			target := targets[l.IntN(len(targets))]
			switch l.IntN(20) {
			case 0:
				l.proposeAll(command.AppendClear(nil, timeout, target))
			case 1, 2:
				var keys []string
				for range l.IntN(200) {
					keys = append(keys, fmt.Sprint(l.IntN(3000)))
				}
				l.proposeAll(command.AppendDelete(nil, timeout, target, keys))
			case 3, 4, 5: // many operations in one log entry
				var ops []op
				for bytes := 0; bytes < 256<<10; bytes += len(ops[len(ops)-1]) {
					o, _ := l.randomWrite(targets[l.IntN(len(targets))])
					ops = append(ops, o)
				}
				l.proposeAll(ops...)
			default:
				o, pairs := l.randomWrite(target)
				fits := l.canFit(target, pairs)
				got := l.proposeAll(o)
				for code := range got {
					codes[code]++
				}
				if (got[command.Applied] == 1) != fits {
					t.Fatalf("seed %d, %v: want applied = %v, got results %v", seed, target, fits, got)
				}
			}
		}
		t.Logf("seed %d: %v, at most %d rounds, at most %d bytes of victims, %d evictions", seed, codes, l.maxRounds,
			l.maxVictimBytes, l.Evictions())
	}
}
