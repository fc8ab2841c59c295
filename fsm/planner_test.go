package fsm

import (
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"testing"

	"github.com/inelpandzic/imdgo/eviction"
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

// limitTo sets the memory budget of the only member.
func (l *leader) limitTo(bytes int64) {
	l.propose(command.Decisions{Limit: command.Budget{Member: "n1", Bytes: bytes}})
}

// fillMaps writes n small entries, in turn to each of the maps.
func (l *leader) fillMaps(n int, names ...string) {
	for i := 0; i < n; {
		var ops []op
		for ; i < n && len(ops) < 1000; i++ {
			ops = append(ops, put(mapNamed(names[i%len(names)]), fmt.Sprint("key", i), 1))
		}
		l.proposeAll(ops...)
	}
}

// countingPolicy counts the victims that the policy yields.
type countingPolicy struct {
	eviction.Policy[*store.Entry]
	yielded *int
}

func (c countingPolicy) Victims(yield func(*store.Entry) bool) {
	c.Policy.Victims(func(e *store.Entry) bool {
		*c.yielded++
		return yield(e)
	})
}

// The map with the oldest entries loses entries first, even if another map has a single older
// entry.
func TestOldestMapIsEvictedFirst(t *testing.T) {
	testtier.Standard(t)
	for policy := range command.NoEviction {
		l := newLeader(t, 1)
		for _, name := range []string{"young", "old", "new"} {
			l.proposeAll(command.AppendDeclare(nil, timeout, mapNamed(name),
				[]command.Option{{Field: command.FieldPolicy, Value: uint64(policy)}}))
		}
		l.fillMaps(1, "young")
		l.fillMaps(3000, "old")
		for i := range 3000 {
			l.proposeAll(put(mapNamed("young"), fmt.Sprint("later", i), 1))
		}
		l.limitTo(l.state.used)
		l.fillMaps(1500, "new")
		if young, old := l.Table("young").Len(), l.Table("old").Len(); young < 2900 || old > 1600 {
			t.Errorf("policy %d: %d entries are left in the young map, %d in the old one", policy, young, old)
		}
	}
}

// A full map without writes adds no victims to the log entries of other maps. Its next write needs
// at most one retry.
func TestIdleFullMapAddsNoVictims(t *testing.T) {
	l := newLeader(t, 1)
	limited := []command.Option{{Field: command.FieldEntries, Value: 10}}
	for i := range 50 {
		target := mapNamed(fmt.Sprint("map", i))
		l.proposeAll(command.AppendDeclare(nil, timeout, target, limited))
		for j := range 20 {
			l.proposeAll(put(target, fmt.Sprint(j), 1))
		}
	}
	for i := range maxIdleLogEntries {
		l.proposeAll(put(mapNamed("other"), fmt.Sprint(i), 1))
	}
	l.maxVictimBytes, l.maxRounds = 0, 0
	l.proposeAll(put(mapNamed("other"), "last", 1))
	if l.maxVictimBytes > 0 {
		t.Errorf("%d bytes of victims for a write that needs no eviction", l.maxVictimBytes)
	}
	l.proposeAll(put(mapNamed("map7"), "new", 1))
	if l.maxRounds > 2 || l.Table("map7").Len() != 10 {
		t.Errorf("the next write took %d rounds; the map has %d entries", l.maxRounds, l.Table("map7").Len())
	}
}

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

// shop is a leader and a follower with two maps. Products are read, and receipts are only written.
type shop struct {
	t                *testing.T
	leader, follower *Machine
	popular          *rand.Zipf
	receipts         int
	results          []command.Result // of the last log entry
}

// shopEntries is the approximate number of entries that fit into the budget of a shop.
const shopEntries = 2000

func eachShop(t *testing.T, test func(*testing.T, *shop)) {
	testtier.Standard(t)
	for name, policy := range map[string]command.Policy{"S3FIFO": command.S3FIFO, "LRU": command.LRU} {
		t.Run(name, func(t *testing.T) {
			s := &shop{t: t, popular: rand.NewZipf(rand.New(rand.NewPCG(1, 2)), 1.1, 20, 2*shopEntries)}
			s.leader, s.follower = New(s.deliver), New(s.deliver)
			for _, name := range []string{"products", "receipts"} {
				s.write(command.AppendDeclare(nil, timeout, mapNamed(name),
					[]command.Option{{Field: command.FieldPolicy, Value: uint64(policy)}}))
			}
			s.write(put(mapNamed("products"), "0", 1))
			s.apply(&command.Decisions{Limit: command.Budget{Member: "n1", Bytes: shopEntries * s.leader.state.used}})
			test(t, s)
		})
	}
}

func (s *shop) deliver(_, _ uint64, results []command.Result, _ int64) {
	s.results = append(s.results[:0], results...)
}

func (s *shop) apply(d *command.Decisions, batches ...command.Batch) {
	entry := entryOf(1, 0, d, batches...)
	for _, m := range []*Machine{s.leader, s.follower} {
		must(s.t, m.Apply(m.Index()+1, entry))
	}
}

func (s *shop) write(ops ...op) {
	for len(ops) > 0 {
		var d command.Decisions
		sequence := (s.leader.Index() + 1) * 64
		batch := batchOf(1, sequence, sequence, 1, ops...)
		s.leader.Planner.AddVictims(&d.Victims, int64(len(batch.Ops)))
		s.apply(&d, batch)
		var retry []op
		for i, r := range s.results {
			if r.Code == command.Retry {
				retry = append(retry, ops[i])
			}
		}
		ops = retry
	}
}

// read reads a product on m, and reports whether it exists.
func (s *shop) read(m *Machine, key string) bool {
	table := m.Table("products")
	e, v := table.Lookup(0, key)
	if v != nil {
		table.MarkRead(e)
	}
	return v != nil
}

// receipt returns the write of a new key to the named map.
func (s *shop) receipt(name string) op {
	s.receipts++
	return put(mapNamed(name), fmt.Sprint("r", s.receipts), 1)
}

// serve reads popular products on m and loads the missing ones. For each read it writes a receipt. It
// returns the misses per 1,000 reads.
func (s *shop) serve(m *Machine, reads int) (misses int) {
	for range reads / 20 {
		s.follower.Reads.Collect(true)
		var ops []op
		for range 20 {
			if key := strconv.FormatUint(s.popular.Uint64(), 10); !s.read(m, key) {
				misses++
				ops = append(ops, put(mapNamed("products"), key, 1))
			}
			ops = append(ops, s.receipt("receipts"))
		}
		must(s.t, s.leader.Reads.AddRemote(s.follower.Reads.Report(command.MaxReadReport)))
		s.write(ops...)
	}
	return 1000 * misses / reads
}

func (s *shop) wantFewReceipts(when string) {
	s.t.Helper()
	if n := s.leader.Table("receipts").Len(); n > shopEntries/4 {
		s.t.Errorf("%s: %d of %d entries are receipts, want at most a quarter", when, n, shopEntries)
	}
}

func TestUnreadMapYieldsToMapReadOnFollower(t *testing.T) {
	eachShop(t, func(_ *testing.T, s *shop) {
		s.serve(s.follower, 20_000)
		for range 10 {
			s.serve(s.follower, 1000)
			s.wantFewReceipts("with reads on the follower")
		}
	})
}

// The new leader has neither served reads nor received a read report.
func TestNewLeaderKeepsPopularMap(t *testing.T) {
	eachShop(t, func(t *testing.T, s *shop) {
		s.serve(s.leader, 20_000)
		before := s.serve(s.leader, 5000)
		s.leader, s.follower = s.follower, s.leader
		after := 0
		for range 5 {
			after += s.serve(s.leader, 1000)
			s.wantFewReceipts("after the leader change")
		}
		after /= 5
		if after > before*5/4 {
			t.Errorf("%d misses per 1,000 reads before the leader change, %d after it", before, after)
		}
	})
}

// A map is warmed up and never written again. It is first read a while later.
func TestWarmedMapOutlivesUnreadMap(t *testing.T) {
	testtier.Long(t)
	eachShop(t, func(t *testing.T, s *shop) {
		const products = shopEntries / 2
		writeReceipts := func(n int) {
			for range n / 10 {
				var ops []op
				for range 10 {
					ops = append(ops, s.receipt("receipts"))
				}
				s.write(ops...)
			}
		}
		writeReceipts(10 * shopEntries)
		for i := range products {
			s.write(put(mapNamed("products"), strconv.Itoa(i), 1))
		}
		writeReceipts(2 * shopEntries)
		if n := s.leader.Table("products").Len(); n < products-1 {
			t.Errorf("%d of %d products are left before their first read", n, products)
		}
		for range 50 {
			for i := range products {
				s.read(s.leader, strconv.Itoa(i))
			}
			writeReceipts(shopEntries)
		}
		if n := s.leader.Table("products").Len(); n < products*85/100 {
			t.Errorf("%d of %d products are left, although all of them are read", n, products)
		}
	})
}
