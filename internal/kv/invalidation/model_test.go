package invalidation_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/kv/invalidation"
)

// An item is one invalidation of a key, of a map, or of a tag if m is the zero value.
type item struct {
	m   invalidation.Map
	key string // empty for the whole map
	tag uint64
}

func (i item) isIn(op *operation) bool {
	return slices.ContainsFunc(op.removals, func(r invalidation.Removal) bool {
		return r.Map == i.m && (r.All || slices.Contains(r.Keys, i.key) || slices.Contains(r.Tags, i.tag))
	})
}

// A groupModel lists the invalidations of a group without merging any.
type groupModel struct {
	invalidation.Group
	items []item
	// done is the number of items that have taken effect. An item takes effect only if it is removed after its call,
	// and no earlier than all previous items take effect. Otherwise it could be rebuilt from one of them.
	done int
}

// A model drives a queue at random, and checks it against the order of the calls.
type model struct {
	*node
	random *rand.Rand
	groups []*groupModel // the metadata group, and the partitions
	lost   []*operation  // operations with an unknown outcome, which may still be applied
}

const modelPartitions = 3

func TestQueueAgainstModel(t *testing.T) {
	for seed := range uint64(100) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			run(t, func(t *testing.T, n *node) {
				m := newModel(n, seed)
				for range 150 {
					m.step()
					m.check()
				}
				m.finish()
			})
		})
	}
}

func newModel(n *node, seed uint64) *model {
	m := &model{node: n, random: rand.New(rand.NewPCG(seed, 0)), groups: []*groupModel{{}}}
	for i := range modelPartitions {
		m.groups = append(m.groups, &groupModel{Index: i, Total: modelPartitions})
	}
	n.maxOperation.Store(40 << m.random.IntN(5))
	n.partitions.Store(modelPartitions * m.random.Int64N(2)) // the node may learn of them later
	return m
}

func (m *model) step() {
	switch n := m.random.IntN(100); {
	case n < 35:
		m.invalidateKeys()
	case n < 50:
		m.invalidateTags()
	case n < 52:
		m.invalidateAll()
	case n < 85:
		m.respond()
	case n < 88 && len(m.lost) > 0:
		m.applyInCluster(m.lost[m.random.IntN(len(m.lost))])
	case n < 91:
		m.limit.Store(16 << m.random.IntN(12))
		m.Shrink()
	case n < 94:
		m.partitions.Store(modelPartitions)
	default:
		time.Sleep(10 * time.Millisecond << m.random.IntN(8))
	}
	synctest.Wait()
}

func (m *model) randomMap() invalidation.Map {
	return []invalidation.Map{m.prices, m.pages, m.carts}[m.random.IntN(3)]
}

func (m *model) invalidateKeys() {
	target := m.randomMap()
	var keys []string
	for range 1 + m.random.IntN(3) {
		index := m.random.IntN(6)
		key := string(rune('a' + index))
		keys = append(keys, key)
		g := m.groups[0]
		if target == m.carts {
			g = m.groups[1+index%modelPartitions]
		}
		g.items = append(g.items, item{m: target, key: key})
	}
	m.add(target, keys...)
}

func (m *model) invalidateTags() {
	var tags []uint64
	for range 1 + m.random.IntN(3) {
		tag := 1 + m.random.Uint64N(8)
		tags = append(tags, tag)
		for _, g := range m.groups {
			g.items = append(g.items, item{tag: tag})
		}
	}
	m.addTags(tags...)
}

func (m *model) invalidateAll() {
	target := m.randomMap()
	for _, g := range m.groups {
		if g.IsMetadata() != (target == m.carts) {
			g.items = append(g.items, item{m: target})
		}
	}
	m.addAll(target)
}

// respond gives a random outcome to an operation in flight.
func (m *model) respond() {
	ops := m.operations(m.groups[m.random.IntN(len(m.groups))].Group)
	if len(ops) == 0 {
		return
	}
	op := ops[m.random.IntN(len(ops))]
	switch n := m.random.IntN(20); {
	case n < 10 && m.Partitions() > 0:
		m.applyInCluster(op)
		op.apply()
	case n < 13:
		m.applyInCluster(op)
		op.finish(errs.ErrUnknownOutcome)
	case n < 16:
		m.lost = append(m.lost, op)
		op.finish(errs.ErrUnknownOutcome)
	case n < 19:
		op.finish(errs.ErrNoLeader)
	default:
		op.finish(errs.ErrTooLarge)
	}
}

// applyInCluster lets an operation take effect, and checks that it overtakes nothing.
func (m *model) applyInCluster(op *operation) {
	g := m.groups[slices.IndexFunc(m.groups, func(g *groupModel) bool { return g.Group == op.group })]
	for g.done < len(g.items) && g.items[g.done].isIn(op) {
		g.done++
	}
	for _, r := range op.removals {
		if r.Map == m.carts && g.IsMetadata() {
			continue // the group stands in for the partitions
		}
		var items []item
		for _, key := range r.Keys {
			items = append(items, item{m: r.Map, key: key})
		}
		for _, tag := range r.Tags {
			items = append(items, item{tag: tag})
		}
		for _, i := range items {
			if !slices.Contains(g.items[:g.done], i) {
				m.t.Fatalf("%q in group %v overtakes an earlier removal", op, g.Group)
			}
		}
	}
}

func (m *model) isHidden(g *groupModel, i item) bool {
	if i.m == (invalidation.Map{}) {
		return m.HidesTags(g.Group, tagsOf(i.tag))
	}
	return m.hides(g.Group, i.m, i.key)
}

func (m *model) check() {
	count, _ := m.Pending()
	for _, g := range m.groups {
		for _, i := range g.items[g.done:] {
			if !m.isHidden(g, i) || count == 0 {
				m.t.Fatalf("%+v has not taken effect in group %v, but is not pending", i, g.Group)
			}
		}
	}
	if reserved := m.reserved.Load(); reserved < 0 || reserved > m.Limit() {
		m.t.Fatalf("%d bytes are reserved, and the limit is %d", reserved, m.Limit())
	}
}

// finish lets all groups but one catch up, and then that one too.
func (m *model) finish() {
	m.partitions.Store(modelPartitions)
	time.Sleep(2 * timeout)
	stuck := m.random.IntN(len(m.groups))
	for i, g := range m.groups {
		if i != stuck {
			m.drain(g)
		}
	}
	m.check()
	m.drain(m.groups[stuck])
	m.wantPending(0, 0)
	m.wantReserved(0)
	for _, s := range []*invalidation.Set{m.prices.Set, m.pages.Set, m.carts.Set, m.Tags()} {
		if !s.IsZero() {
			m.t.Fatal("a set still counts something")
		}
	}
}

// drain applies the operations of a group, which must then hide nothing.
func (m *model) drain(g *groupModel) {
	for range 1000 {
		if len(m.operations(g.Group)) == 0 {
			time.Sleep(100 * time.Millisecond) // longer than the delay of a retry
		}
		ops := m.operations(g.Group)
		if len(ops) == 0 {
			break
		}
		m.applyInCluster(ops[0])
		ops[0].apply()
	}
	isHidden := func(i item) bool { return m.isHidden(g, i) }
	if g.done < len(g.items) || slices.ContainsFunc(g.items, isHidden) {
		m.t.Fatalf("group %v has applied %d of %d items, or still hides some", g.Group, g.done, len(g.items))
	}
}
