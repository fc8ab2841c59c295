package fsm

import (
	"fmt"
	"math/rand/v2"
	"strconv"
	"testing"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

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
		if after /= 5; after > before*5/4 {
			t.Errorf("%d misses per 1,000 reads before the leader change, %d after it", before, after)
		}
	})
}

// A map is warmed up and never written again. It is first read a while later.
func TestWarmedMapOutlivesUnreadMap(t *testing.T) {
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
