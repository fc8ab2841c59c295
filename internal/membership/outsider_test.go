package membership

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
)

func neverJoins(*visitor) bool { return false }

// A stay is the time in which one process makes contact, in seconds.
type stay struct{ from, to int }

func TestVisitors(t *testing.T) {
	for name, test := range map[string]struct {
		stays      []stay
		isInactive bool
		outsider   stay // the first and the last second with an outsider; there is no pause in between
		gone       uint64
	}{
		"brief visit":       {stays: []stay{{0, 4}}},
		"exit during grace": {stays: []stay{{0, 5}}, outsider: stay{20, 65}, gone: 1},
		"long visit":        {stays: []stay{{0, 100}}, outsider: stay{20, 160}, gone: 1},
		"no cluster yet":    {stays: []stay{{0, 100}}, isInactive: true},
		"crash loop":        {stays: []stay{{0, 6}, {16, 22}, {72, 78}, {133, 139}}, outsider: stay{20, 199}, gone: 4},
	} {
		synctest.Test(t, func(t *testing.T) {
			var p Process
			var got stay
			for second := range 300 {
				for i, s := range test.stays {
					if s.from <= second && second <= s.to { // each contact comes from a new incarnation
						from := rpc.Sender{Addr: "x:1", Incarnation: transport.NewIncarnation(), Origin: uint64(i)}
						p.visitors.observe(from, !test.isInactive)
					}
				}
				outsider, isNew := p.visitors.update(neverJoins)
				if isNew {
					got.from = second
				}
				if outsider != "" {
					got.to = second
				}
				time.Sleep(time.Second)
			}
			gone := p.GoneOutsiders(false)
			if got != test.outsider || gone != test.gone {
				t.Errorf("%s: outsider during %v, %d gone; want %v, %d", name, got, gone, test.outsider, test.gone)
			}
		})
	}
}

// Another cluster dials this node's address whenever its idle connection has been closed.
func TestRareContactsMakeNoOutsider(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var p Process
		for range 5 {
			p.visitors.observe(rpc.Sender{Addr: "x:1", Incarnation: 1, Origin: 1}, true)
			time.Sleep(20 * time.Second)
			outsider, _ := p.visitors.update(neverJoins)
			if outsider != "" || p.GoneOutsiders(true) != 0 {
				t.Fatalf("the outsider is %q, and %d have gone; want none", outsider, p.GoneOutsiders(true))
			}
		}
	})
}

func TestEachDuplicateIsRenewed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var p Process
		first := rpc.Sender{Addr: "a:1", Incarnation: 1, Origin: 1}
		p.visitors.observe(first, false)
		p.visitors.observe(rpc.Sender{Addr: "a:1", Incarnation: 2, Origin: 2}, false)
		for range 30 {
			p.visitors.renew(first.ID(), true)
			time.Sleep(time.Second)
		}
		if got, _ := p.visitors.update(neverJoins); got != first.ID() {
			t.Errorf("the outsider is %q, want %q", got, first.ID())
		}
		if got := p.GoneOutsiders(true); got != 1 {
			t.Errorf("a closing node counts %d outsiders as gone, want 1", got)
		}
		got, _ := p.visitors.update(func(*visitor) bool { return true })
		if got != "" || p.GoneOutsiders(true) != 0 {
			t.Errorf("after its join, the outsider is %q, and %d have gone; want none", got, p.GoneOutsiders(true))
		}
	})
}

// A member leaves as a duplicate, and introduces itself to the owner of its name while it is still checked in.
func TestFormerMemberBecomesAnOutsider(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var p Process
		duplicate := rpc.Sender{Addr: "a:1", Incarnation: 1, Origin: 1}
		p.visitors.observe(duplicate, false)
		p.visitors.update(func(*visitor) bool { return true })
		for range 21 {
			p.visitors.renew(duplicate.ID(), true)
			time.Sleep(time.Second)
		}
		if got, _ := p.visitors.update(neverJoins); got != duplicate.ID() {
			t.Errorf("the outsider is %q, want %q", got, duplicate.ID())
		}
	})
}
