package eventlog

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode/utf8"
)

func add(l *Log, name string, second int64) {
	l.Add(Event{Node: fmt.Sprint("n", l.origin), At: time.Unix(second, 0), Name: name})
}

// exchange synchronizes the logs of a member and the leader.
func exchange(member, leader *Log) {
	leader.Merge(member.Missing(leader.Known(), 1<<20))
	member.Merge(leader.Missing(member.Known(), 1<<20))
}

func names(l *Log) string {
	events, _, _ := l.Since(0)
	slices.SortStableFunc(events, func(a, b Event) int { return a.At.Compare(b.At) })
	var all []string
	for _, e := range events {
		all = append(all, e.Name)
	}
	return strings.Join(all, " ")
}

func TestEventsOutliveTheirNode(t *testing.T) {
	a, b, c := New(1), New(2), New(3)
	add(a, "started", 1)
	add(b, "started", 2)
	add(a, "disk_full", 4)
	add(c, "elected", 3)
	exchange(a, c)
	exchange(b, c) // then a dies, and b becomes leader
	restarted := New(4)
	add(restarted, "started", 5)
	exchange(restarted, b)
	exchange(c, b)
	for _, l := range []*Log{b, c, restarted} {
		if got := names(l); got != "started started elected disk_full started" {
			t.Errorf("log %d holds %q, want all five events in order", l.origin, got)
		}
		exchange(l, b) // must add no duplicates
	}
}

func TestLogKeepsLatestEvents(t *testing.T) {
	a, b := New(1), New(2)
	for i := range 2*Size + 10 {
		add(a, fmt.Sprint(i), int64(i))
		if i%7 == 0 {
			exchange(a, b)
		}
	}
	exchange(a, b)
	for _, l := range []*Log{a, b} {
		events, arrived, _ := l.Since(0)
		if len(events) != Size || events[0].Name != fmt.Sprint(Size+10) || arrived != 2*Size+10 {
			t.Errorf("got %d events starting with %q, and %d arrivals; want the last Size of 2*Size+10 events",
				len(events), events[0].Name, arrived)
		}
		if newest, _, _ := l.Since(arrived - 2); len(newest) != 2 {
			t.Errorf("%d events after the second-last one, want 2", len(newest))
		}
	}
}

func TestRateLimitProtectsOtherEvents(t *testing.T) {
	l := New(1)
	add(l, "leader_lost", 1)
	for i := range int64(100_000) {
		add(l, "entry_set", 1+i/10_000)
	}
	if events, _, _ := l.Since(0); len(events) != 1+MaxPerMinute || events[0].Name != "leader_lost" {
		t.Errorf("got %d events starting with %q, want 1+MaxPerMinute starting with leader_lost",
			len(events), events[0].Name)
	}
	add(l, "entry_set", 100)
	if events, _, _ := l.Since(0); len(events) != 2+MaxPerMinute {
		t.Errorf("%d events a minute later, want 2+MaxPerMinute", len(events))
	}
}

func TestLastEventBeforeTheRateLimitAnnouncesIt(t *testing.T) {
	member := New(1)
	leader := New(2)
	for range MaxPerMinute + 15 {
		member.Add(Event{At: time.Unix(5, 0), Name: "entry_deleted", Details: make([]string, 2*maxDetails)})
	}
	exchange(member, leader)
	events, _, _ := leader.Since(0)
	want := []string{"omitted_until", "1970-01-01T00:01:05Z"}
	first := slices.IndexFunc(events, func(e Event) bool { return slices.Equal(e.Details[:2], want) })
	if first != MaxPerMinute-1 {
		t.Errorf("the first event with the detail %q has index %d, want %d", want, first, MaxPerMinute-1)
	}
}

func TestWaitingForEvents(t *testing.T) {
	l := New(1)
	_, _, changed := l.Since(0)
	select {
	case <-changed:
		t.Error("an empty log signaled a change")
	default:
	}
	add(l, "x", 1)
	<-changed
}

func TestMergeBoundsEvents(t *testing.T) {
	l := New(1)
	l.Merge([]Event{{Origin: 2, Seq: 1, Text: strings.Repeat("ü", 1<<20), Details: make([]string, 1001)},
		{Origin: 1, Seq: 9, Name: "forged"}})
	events, _, _ := l.Since(0)
	if len(events) != 1 || len(events[0].Text) > maxTextLen+4 || !utf8.ValidString(events[0].Text) ||
		len(events[0].Details) != 2*maxDetails {
		t.Errorf("got %d events, the first with %d bytes and %d details; want it truncated to the limits",
			len(events), len(events[0].Text),
			len(events[0].Details))
	}
	for i := range uint64(2 * maxOrigins) {
		l.Merge([]Event{{Origin: 10 + i, Seq: 1}})
	}
	if len(l.known) > Size+1 {
		t.Errorf("the log tracks %d processes, want at most Size+1", len(l.known))
	}
}

// A member cannot hide another node's events by forging the largest Seq for it.
func TestForgedSeqHidesNoEvents(t *testing.T) {
	l, other := New(1), New(3)
	l.Merge([]Event{{Origin: 2, Seq: math.MaxUint64, At: time.Unix(1, 0), Name: "forged"}})
	exchange(other, l)
	l.Merge([]Event{{Origin: 2, Seq: 5, At: time.Unix(2, 0), Name: "disk_failed"}})
	exchange(other, l)
	if own, got := names(l), names(other); own != "forged disk_failed" || got != "disk_failed" {
		t.Errorf("log holds %q and its peer %q; want disk_failed in both, and forged only in the first", own, got)
	}
}
