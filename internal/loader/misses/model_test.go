package misses

import (
	"encoding/binary"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// This file searches all interleavings of a few callers of one key. A reader misses, queries the database, and fills.
// A writer commits, and then invalidates or fills. Each node has a real Log, and a replica that may lag. Stores and
// invalidations reach the leader after any delay, and stores may fail. Run it with -v to see an example of each race.

// A verdict is the worst that any interleaving leads to.
type verdict string

const (
	neverStale   verdict = "never stale"
	brieflyStale verdict = "briefly stale" // a value is stored after the invalidation of a later commit, and removed
	endsStale    verdict = "ends stale"    // all calls have finished, and the cache differs from the database
)

// A scenario is a set of things that may happen beyond timely fills and invalidations.
type scenario uint8

const (
	unmatched      scenario = 1 << iota // a reader never fills
	late                                // a reader fills after the lifetime of its miss
	discarded                           // a node runs out of memory, and discards its log
	discardedAgain                      // that happens a second time
	writesThrough                       // a writer fills instead of invalidating
	reverts                             // every second commit restores the bytes that the row had before
	inDoubt                             // a reader misses although the entry is current
)

// A bound limits the search.
type bound struct {
	callers  int
	nodes    uint8
	duration time.Duration
}

// Time and a second node each multiply the number of states, so only the long tier combines them.
var (
	twoNodes = bound{callers: 4, nodes: 2}
	timed    = bound{callers: 4, nodes: 1, duration: lifetime}
	full     = bound{callers: 4, nodes: 2, duration: lifetime}
)

func TestModel(t *testing.T) {
	testtier.Standard(t)
	for _, test := range []struct {
		name string
		scenario
		bound
		want verdict
	}{
		{"timely fills", unmatched | inDoubt | reverts, twoNodes, neverStale},
		{"timely fills beside misses that expire", unmatched | inDoubt, timed, neverStale},

		{"a late fill", late, timed, brieflyStale},
		{"a discarded miss", discarded | inDoubt, twoNodes, brieflyStale},
		{"a write-through", writesThrough | reverts, twoNodes, brieflyStale},

		{"a late fill beside an unmatched miss", late | unmatched, timed, endsStale},
		{"a discarded miss beside an unmatched one", discarded | unmatched, twoNodes, endsStale},
		{"a write-through beside an unmatched miss", writesThrough | unmatched, twoNodes, endsStale},
		{"a write-through beside a discarded miss", writesThrough | discarded, twoNodes, endsStale},
		{"misses that are discarded twice", discarded | discardedAgain | inDoubt, twoNodes, endsStale},
		{"write-throughs that revert a row during a reload", writesThrough | reverts | inDoubt, twoNodes, endsStale},
	} {
		t.Run(test.name, func(t *testing.T) {
			if test.want != neverStale {
				testtier.Long(t)
			}
			m := model{scenario: test.scenario, bound: test.bound}
			if test.want != endsStale {
				m.bound = testtier.Pick(m.bound, full)
			}
			m.check(t, test.want)
		})
	}
}

// A mutation breaks one rule.
type mutation string

const (
	newestPosition  mutation = "a fill is checked against the newest miss"
	expiryCloses    mutation = "a miss that expires is no longer counted"
	repeatSuffices  mutation = "a value is trusted one fill too early"
	noInvalidation  mutation = "a fill without a miss is dropped"
	replicaSuffices mutation = "a fill without a miss is compared with the replica"
	noConflict      mutation = "dropped values are not remembered"
)

func TestModelNeedsEveryRule(t *testing.T) {
	testtier.Long(t)
	for _, m := range []model{
		{mutation: newestPosition, scenario: unmatched, bound: twoNodes},
		{mutation: expiryCloses, scenario: unmatched, bound: timed},
		{mutation: repeatSuffices, scenario: unmatched, bound: twoNodes},
		{mutation: noInvalidation, scenario: discarded, bound: twoNodes},
		{mutation: replicaSuffices, scenario: writesThrough | reverts, bound: twoNodes},
		{mutation: noConflict, scenario: writesThrough, bound: twoNodes},
	} {
		t.Run(string(m.mutation), func(t *testing.T) { m.check(t, endsStale) })
	}
}

const (
	tick     = time.Second
	lifetime = 2 * tick
)

// A value is the number of the commit that wrote it.
type value = uint8

const absent value = 0

// hash returns the hash of the bytes of a value.
func (s scenario) hash(v value) Hash {
	if s.has(reverts) && v != absent {
		v = 2 - v%2
	}
	return NewHash(uint64(v) + 2)
}

func (s scenario) has(other scenario) bool { return s&other != 0 }

// A step is what a caller does next.
type step uint8

const (
	finished     step = iota
	queryAndFill      // its value is that of the database at its miss; the query may return any later one
	writeThrough
	store
	compare
	invalidate
)

type caller struct {
	step     step
	node     uint8
	value    value
	position uint8 // on which its store is conditional
	missedAt time.Duration
}

type state struct {
	now      time.Duration
	database value
	entry    value // on the leader
	position uint8 // of the leader's log, which holds only this key
	initial  value // of the entry, which a replica that lags still holds; set only if that matters
	required value // the last commit whose invalidation the leader has applied
	discards uint8
	logs     [2]Log[uint8]
	callers  []caller // those that have started
}

func (s *state) write(v value) {
	s.entry = v
	s.position++
}

func (m *model) verdict(s *state) verdict {
	isRunning := slices.ContainsFunc(s.callers, func(c caller) bool { return c.step != finished })
	switch {
	case s.entry == absent:
		return neverStale
	case !isRunning && m.hash(s.entry) != m.hash(s.database):
		return endsStale
	}
	for v := max(s.required, 1); v <= s.database; v++ {
		if m.hash(v) == m.hash(s.entry) {
			return neverStale
		}
	}
	return brieflyStale
}

func (s *state) clone() *state {
	next := *s
	next.callers = slices.Clone(s.callers)
	for i := range next.logs {
		next.logs[i].records = slices.Clone(s.logs[i].records)
	}
	return &next
}

// key returns the same string for states that behave alike. The model ends before any miss is written off.
func (s *state) key() string { return min(s.keyFrom(0), s.keyFrom(1)) }

// keyFrom encodes s with the given node as the first.
func (s *state) keyFrom(first uint8) string {
	age := func(position uint8) byte { return min(s.position-position, 1) }
	b := make([]byte, 0, 64)
	b = append(b, byte(s.now/tick), s.database, s.entry, s.initial, s.required, s.discards)
	for _, l := range []*Log[uint8]{&s.logs[first], &s.logs[1-first]} {
		if !l.IsEmpty(s.now) {
			b = append(b, byte(l.open), byte(l.unstored), byte(l.lastMiss/tick))
		}
		if l.open > 0 {
			for _, r := range l.records {
				b = append(b, age(r.position), byte(r.at/tick), byte(r.open), byte(min(l.repeats, l.fills-r.fills)))
			}
			b = append(b, byte(l.value), byte(l.changes))
		}
		b = append(b, 0xff)
	}
	callers := make([]uint16, 0, 8)
	for _, c := range s.callers {
		code := uint16(c.step)<<8 | uint16(c.value)<<4
		if c.step != finished && c.step < compare {
			code |= uint16(c.node^first)<<3 | uint16(c.missedAt/tick)
		}
		if c.step == store {
			code |= uint16(age(c.position)) << 2
		}
		callers = append(callers, code)
	}
	slices.Sort(callers)
	for _, code := range callers {
		b = binary.BigEndian.AppendUint16(b, code)
	}
	return string(b)
}

// An event is the last of the actions that lead to a state.
type event struct {
	previous *event
	action   string
	args     [2]uint8 // replace $0 and $1 in action
}

func (e *event) String() string {
	if e == nil {
		return ""
	}
	args := strings.NewReplacer("$0", fmt.Sprint(e.args[0]), "$1", fmt.Sprint(e.args[1]))
	return e.previous.String() + "\n" + args.Replace(e.action)
}

type model struct {
	scenario
	mutation mutation
	bound

	seen    map[string]bool
	queue   []visit
	current visit
}

type visit struct {
	*state
	event *event
}

// check searches breadth first, and logs the shortest interleaving with the worst verdict.
func (m *model) check(t *testing.T, want verdict) {
	m.seen = make(map[string]bool)
	for _, entry := range []value{absent, 1} {
		s := &state{database: 1, logs: [2]Log[uint8]{{Lifetime: lifetime}, {Lifetime: lifetime}}}
		s.write(entry)
		if m.mutation == replicaSuffices {
			s.initial = entry
		}
		m.add(s, "the database holds 1, and the cache $0", entry, 0)
	}
	got := neverStale
	var example *event
	for len(m.queue) > 0 && got != endsStale {
		m.current = m.queue[0]
		m.queue = m.queue[1:]
		if v := m.verdict(m.current.state); v != neverStale && v != got {
			got = v
			example = m.current.event
		}
		m.expand(m.current.state)
	}
	t.Logf("%d states: %s%v", len(m.seen), got, example)
	if got != want {
		t.Errorf("the verdict is %q, want %q", got, want)
	}
}

func (m *model) add(s *state, action string, arg0, arg1 uint8) {
	if key := s.key(); !m.seen[key] {
		m.seen[key] = true
		m.queue = append(m.queue, visit{s, &event{m.current.event, action, [2]uint8{arg0, arg1}}})
	}
}

// expand adds the successors of s.
func (m *model) expand(s *state) {
	for n := range m.nodes {
		if len(s.callers) < m.callers {
			m.startReader(s, n)
			m.startWriter(s, n)
		}
		if m.has(discarded<<s.discards) && s.discards < 2 && !s.logs[n].IsEmpty(s.now) {
			next := s.clone()
			next.discards++
			next.logs[n] = Log[uint8]{Lifetime: lifetime}
			m.add(next, "node $0 discards its log", n, 0)
		}
	}
	for i := range s.callers {
		m.advance(s, uint8(i))
	}
	m.passTime(s)
}

func (m *model) startReader(s *state, n uint8) {
	for lag, action := range []string{"reader $0 misses on node $1", "reader $0 misses on node $1, which lags"} {
		if lag == 0 && !m.mayMiss(s) {
			continue
		}
		next := s.clone()
		next.logs[n].Miss(s.now, s.position-uint8(lag))
		next.callers = append(next.callers, caller{step: queryAndFill, node: n, value: s.database, missedAt: s.now})
		m.add(next, action, uint8(len(s.callers)), n)
	}
}

// mayMiss reports whether a reader whose replica is current can miss.
func (m *model) mayMiss(s *state) bool {
	isPending := slices.ContainsFunc(s.callers, func(c caller) bool { return c.step == invalidate })
	return s.entry == absent || isPending || m.has(inDoubt)
}

func (m *model) startWriter(s *state, n uint8) {
	start := func(then step) {
		next := s.clone()
		next.database++
		next.callers = append(next.callers, caller{step: then, node: n, value: next.database})
		m.add(next, "writer $0 commits on node $1", uint8(len(s.callers)), n)
	}
	start(invalidate)
	if m.has(writesThrough) {
		start(writeThrough)
	}
}

func (m *model) passTime(s *state) {
	wouldBeLate := slices.ContainsFunc(s.callers, func(c caller) bool {
		return c.step == queryAndFill && s.now+tick-c.missedAt >= lifetime
	})
	hasMisses := !s.logs[0].IsEmpty(s.now) || !s.logs[1].IsEmpty(s.now)
	if s.now == m.duration || !hasMisses || (wouldBeLate && !m.has(late)) {
		return
	}
	next := s.clone()
	next.now += tick
	for n := range next.logs {
		l := &next.logs[n]
		l.expire(next.now)
		if m.mutation == expiryCloses {
			l.floor = l.open
			for _, r := range l.records {
				l.floor = min(l.floor, r.open)
			}
			l.writeOff(next.now)
		}
	}
	m.add(next, "half a lifetime passes", 0, 0)
}

// advance adds the states after the next step of a caller.
func (m *model) advance(s *state, i uint8) {
	c := s.callers[i]
	finish := func() *state {
		next := s.clone()
		next.callers[i] = caller{}
		return next
	}
	switch c.step {
	case queryAndFill:
		for v := c.value; v <= s.database; v++ {
			m.fill(s, i, v)
		}
		if m.has(unmatched) {
			m.add(finish(), "reader $0 gives up", i, 0)
		}
	case writeThrough:
		m.fill(s, i, c.value)
	case store:
		m.add(finish(), "the store of caller $0 fails", i, 0)
		if c.position == s.position {
			next := finish()
			next.write(c.value)
			next.logs[c.node].Stored(m.hash(c.value))
			m.add(next, "caller $0 stores $1", i, c.value)
		}
	case compare:
		if m.hash(s.entry) == m.hash(c.value) || m.hash(s.initial) == m.hash(c.value) {
			m.add(finish(), "caller $0 finds $1", i, c.value)
		}
		next := s.clone()
		next.callers[i].step = invalidate
		m.add(next, "caller $0 does not find $1 in time", i, c.value)
	case invalidate:
		next := finish()
		next.write(absent)
		next.required = max(next.required, c.value)
		m.add(next, "the leader applies the invalidation of caller $0", i, 0)
	}
}

// fill adds the state in which a caller has called Fill, and has yet to reach the leader.
func (m *model) fill(s *state, i uint8, v value) {
	s = s.clone()
	c := &s.callers[i]
	node := c.node
	l := &s.logs[node]
	action, position := l.Fill(s.now, m.hash(v))
	*c = caller{step: finished}
	switch {
	case action == Store:
		*c = caller{step: store, node: node, value: v, position: m.mutatePosition(l, position)}
	case action == Drop, m.mutation == noInvalidation:
	case action == Compare, m.mutation == noConflict:
		*c = caller{step: compare, value: v}
	default:
		*c = caller{step: invalidate, value: v}
	}
	m.add(s, "caller $0 fills $1", i, v)
}

func (m *model) mutatePosition(l *Log[uint8], position uint8) uint8 {
	switch m.mutation {
	case newestPosition:
		return l.records[len(l.records)-1].position
	case repeatSuffices:
		early := *l
		early.repeats++
		early.fills++
		return early.base()
	}
	return position
}
