package lease

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
)

// The IDs of four processes that compete for leases.
const a, b, c, d = 1, 2, 3, 4

// leader is a table of load leases with its state machine. Its requests concern the key "k".
type leader struct {
	*testing.T
	*loadTable
}

var k = keySet{Map: "m", Keys: []string{"k"}, IDs: []uint64{1}}

func withLeader(t *testing.T, test func(leader)) {
	synctest.Test(t, func(t *testing.T) {
		test(leader{t, newLoadTable(fsm.New(nil), func(int64) bool { return false }, 100)})
	})
}

func (l leader) apply(op []byte) {
	l.Helper()
	index := l.state.Index() + 1
	entry := command.AppendLogEntry(nil, 1, 0, nil, 1)
	entry = command.AppendBatch(entry, &command.Batch{Origin: index, FirstPending: 1, First: 1, Count: 1, Ops: op})
	if err := l.state.Apply(index, entry); err != nil {
		l.Fatal(err)
	}
}

func (l leader) set() {
	l.apply(command.AppendSet(nil, command.Set, 1000, command.Target{Name: "m"}, "k", command.TTL{}, nil, nil))
}

func (l leader) delete(keys ...string) {
	l.apply(command.AppendDelete(nil, 1000, command.Target{Name: "m"}, keys))
}

func (l leader) want(r Result, want Status) {
	l.Helper()
	if r.Statuses[0] != want {
		l.Errorf("got status %d, want %d", r.Statuses[0], want)
	}
}

// request requests the lease for the first load of a process.
func (l leader) request(by uint64) Result { return l.replace(0, by) }

// replace is request for a load that replaces the entry with version old.
func (l leader) replace(old, by uint64) Result { return l.acquire(&acquire{k, []uint64{old}}, by) }

// wantBusy checks what a node learns that has been waiting since the given time.
func (l leader) wantBusy(since time.Time, want bool) {
	l.Helper()
	busy, next := l.poll(&k, since)
	if busy[0] != want || (next.signal != nil) != want {
		l.Errorf("got busy = %t and wakeup %v, want busy = %t", busy[0], next, want)
	}
}

// Process a has the lease, and b waits for it.
func TestOneNodeLoads(t *testing.T) {
	renew := func(l leader, by uint64) { l.renew(&renewal{keySet: k}, by) }
	for name, test := range map[string]struct {
		then   func(leader)
		isBusy bool   // for a node that has waited
		later  Status // for a node that arrives afterwards
	}{
		"the load runs":            {func(leader) { time.Sleep(loadTTL - 2) }, true, Busy},
		"its node has died":        {func(leader) { time.Sleep(loadTTL) }, false, Granted},
		"it has failed":            {func(l leader) { l.release(&k, a) }, false, Granted},
		"another node releases it": {func(l leader) { l.release(&k, c) }, true, Busy},
		"it has stored a value":    {leader.set, false, Found},
		"the key is deleted":       {func(l leader) { l.delete("k") }, false, Granted},
		"another load follows": {func(l leader) {
			l.delete("k")
			l.request(c)
			l.release(&k, a)
		}, false, Busy},
		"other keys are deleted": {func(l leader) {
			keys := make([]string, command.MaxElements)
			for i := range keys {
				keys[i] = fmt.Sprint(i)
			}
			l.delete(keys...)
		}, true, Busy},
		"it is renewed": {func(l leader) {
			for range 10 {
				time.Sleep(pollInterval)
				renew(l, a)
			}
		}, true, Busy},
		"another node renews it": {func(l leader) {
			time.Sleep(loadTTL / 2)
			renew(l, c)
			time.Sleep(loadTTL / 2)
		}, false, Granted},
		"it is renewed after a deletion": {func(l leader) {
			l.delete("k")
			renew(l, a)
		}, false, Granted},
		"a new leader learns of it": {func(l leader) {
			clear(l.leases)
			renew(l, a)
		}, false, Busy},
	} {
		t.Run(name, func(t *testing.T) {
			withLeader(t, func(l leader) {
				l.want(l.request(a), Granted)
				l.want(l.request(a), Granted) // the request was sent twice
				l.want(l.request(b), Busy)
				since := time.Now()
				time.Sleep(time.Nanosecond)
				test.then(l)
				l.wantBusy(since, test.isBusy)
				l.want(l.request(d), test.later)
			})
		})
	}
}

func TestSecondLoadOfAProcessDoesNotReleaseTheLease(t *testing.T) {
	withLeader(t, func(l leader) {
		second := keySet{Map: k.Map, Keys: k.Keys, IDs: []uint64{2}}
		l.want(l.request(a), Granted)
		l.want(l.acquire(&acquire{second, []uint64{0}}, a), Granted)
		l.release(&second, a)
		l.want(l.request(b), Busy)
		l.release(&k, a)
		l.want(l.request(b), Granted)
	})
}

func TestLongPollEndsWithTheLease(t *testing.T) {
	const soon = pollInterval / 3
	for name, test := range map[string]struct {
		age    time.Duration // of the lease when the poll arrives
		then   func(leader)  // soon after that
		took   time.Duration
		isBusy bool
	}{
		"it is released": {0, func(l leader) { l.release(&k, a) }, soon, false},
		"it expires":     {loadTTL - 2*soon, func(leader) {}, 2 * soon, false},
		"it lasts":       {0, func(leader) {}, pollInterval, true},
	} {
		t.Run(name, func(t *testing.T) {
			withLeader(t, func(l leader) {
				l.request(a)
				time.Sleep(test.age)
				time.AfterFunc(soon, func() { test.then(l) })
				start := time.Now()
				s := server{&groupState{loads: l.loadTable}, b}
				var r awaitResponse
				if err := s.awaitLoad(l.Context(), &awaitRequest{keySet: k}, &r); err != nil {
					l.Fatal(err)
				}
				took := time.Since(start)
				if took != test.took || r.Busy[0] != test.isBusy {
					l.Errorf("got busy = %t after %v, want %t after %v", r.Busy[0], took, test.isBusy, test.took)
				}
			})
		})
	}
}

func TestLeaseReportsTheLastChangeOfItsKey(t *testing.T) {
	withLeader(t, func(l leader) {
		l.set()
		l.delete("k")
		deleted := l.state.Version()
		l.delete("other")
		r := l.request(a)
		if r.Changed[0] != deleted || r.Version != l.state.Version() {
			l.Errorf("got change %d at version %d, want %d at %d", r.Changed[0], r.Version, deleted, l.state.Version())
		}
	})
}

func TestReloadWaitsForAnotherEntry(t *testing.T) {
	withLeader(t, func(l leader) {
		l.set()
		old := l.state.Version()
		l.want(l.replace(old, a), Granted)
		l.want(l.replace(old, b), Busy)
		l.release(&k, a)
		l.want(l.replace(old, c), Granted)
		l.set()
		l.want(l.replace(old, d), Found)
		l.delete("k")
		l.want(l.replace(old, d), Granted)
	})
}

func TestExpiredEntryIsNotFound(t *testing.T) {
	withLeader(t, func(l leader) {
		l.set()
		l.isExpired = func(int64) bool { return true }
		l.want(l.request(a), Granted)
	})
}

func TestLoadLeasesAreBounded(t *testing.T) {
	withLeader(t, func(l leader) {
		for i := range l.limit {
			other := keySet{Keys: []string{fmt.Sprint(i)}, IDs: k.IDs}
			l.want(l.acquire(&acquire{other, []uint64{0}}, a), Granted)
		}
		l.want(l.request(b), Denied)
		l.renew(&renewal{keySet: k}, b)
		l.wantBusy(time.Now(), false)
		time.Sleep(loadTTL)
		l.want(l.request(b), Granted)
		if len(l.leases) != 1 {
			l.Errorf("got %d leases, want 1", len(l.leases))
		}
	})
}

// in returns the key "k" as a release with the given format requests it.
func in(format command.Format) *acquire {
	q := &acquire{k, []uint64{0}}
	q.Format = format
	return q
}

func TestReleasesDoNotWaitForEachOther(t *testing.T) {
	old := command.NewFormat(1).WithSchema(1)
	for name, next := range map[string]command.Format{"version": old.WithSchema(2), "tags": old.WithMark()} {
		t.Run(name, func(t *testing.T) {
			withLeader(t, func(l leader) {
				l.want(l.acquire(in(old), a), Granted)
				l.want(l.acquire(in(next), b), Granted)
				l.want(l.acquire(in(next), c), Busy)

				target := command.Target{Name: "m", Format: old}
				l.apply(command.AppendSet(nil, command.Set, 1000, target, "k", command.TTL{}, nil, nil))
				l.want(l.acquire(in(old), d), Found)
				l.want(l.acquire(in(next), c), Granted)
				l.want(l.acquire(in(next), d), Busy)
			})
		})
	}
}

func TestRenewalDoesNotUndoAReleaseInTheSameBatch(t *testing.T) {
	withLeader(t, func(l leader) {
		l.request(a)
		s := server{&groupState{loads: l.loadTable}, a}
		q := batchRequest{Renewals: []renewal{{keySet: k}}, Releases: []keySet{k}}
		if err := s.batch(t.Context(), &q, new(batchResponse)); err != nil {
			t.Fatal(err)
		}
		l.want(l.request(b), Granted)
	})
}
