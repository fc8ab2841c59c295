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

func (l leader) request(by uint64) Result {
	return l.acquire(&acquire{keySet: k, MaxAge: time.Minute}, by)
}

func (l leader) poll(by uint64, since time.Time, hedge bool) Result {
	r, _ := l.await(&awaitRequest{keySet: k, MaxAge: time.Minute, Hedge: hedge}, by, since)
	return r
}

func (l leader) renewAs(by uint64, age time.Duration) Result {
	r, _ := l.renew(&renewRequest{keySet: k, Age: age}, by, true)
	return r
}

func TestOneNodeLoads(t *testing.T) {
	for name, test := range map[string]struct {
		then        func(leader)
		waited, new Status // for a node that has waited, and for one that arrives later
	}{
		"the load runs":           {func(leader) { time.Sleep(loadTTL - 2) }, Busy, Busy},
		"its node has died":       {func(leader) { time.Sleep(loadTTL) }, Granted, Granted},
		"it has failed":           {func(l leader) { l.release(&release{keySet: k}, a) }, Granted, Granted},
		"the source has no value": {func(l leader) { l.release(&release{k, []bool{true}}, a) }, Absent, Granted},
		"it has stored a value":   {leader.set, Found, Found},
		"the key is deleted":      {func(l leader) { l.delete("k") }, Granted, Granted},
		"another load follows":    {func(l leader) { l.delete("k"); l.request(c) }, Denied, Busy},
		"a stale load finds none": {func(l leader) { l.delete("k"); l.release(&release{k, []bool{true}}, a) },
			Granted, Granted},
		"other keys are deleted": {func(l leader) {
			keys := make([]string, command.MaxElements)
			for i := range keys {
				keys[i] = fmt.Sprint(i)
			}
			l.delete(keys...)
		}, Busy, Busy},
		"it hangs": {func(l leader) {
			for range 2 * time.Minute / PollInterval {
				time.Sleep(PollInterval)
				l.renewAs(a, 0)
			}
		}, Busy, Granted},
		"a new leader learns of it": {func(l leader) { clear(l.leases); l.renewAs(a, time.Second) }, Busy, Busy},
		"a new leader sees it hang": {func(l leader) { clear(l.leases); l.renewAs(a, time.Hour) }, Busy, Granted},
	} {
		for _, waited := range []bool{true, false} {
			t.Run(fmt.Sprint(name, "/waited=", waited), func(t *testing.T) {
				withLeader(t, func(l leader) {
					l.want(l.request(a), Granted)
					l.want(l.request(a), Granted) // the request was sent twice
					since := time.Now()
					time.Sleep(time.Nanosecond)
					if test.then(l); waited {
						l.want(l.poll(b, since, false), test.waited)
					} else {
						l.want(l.request(b), test.new)
					}
				})
			})
		}
	}
}

func TestOneHedgeAtATime(t *testing.T) {
	withLeader(t, func(l leader) {
		l.request(a)
		since := time.Now()
		time.Sleep(time.Nanosecond)
		second := keySet{Map: k.Map, Keys: k.Keys, IDs: []uint64{2}}
		r, _ := l.await(&awaitRequest{keySet: second, MaxAge: time.Minute, Hedge: true}, a, since)
		l.want(r, Busy) // no hedge for the process that runs the first load
		l.want(l.poll(b, since, true), Granted)
		l.want(l.poll(b, since, true), Granted) // the response was lost
		l.want(l.poll(c, since, true), Busy)
		l.release(&release{keySet: k}, b)
		l.want(l.poll(c, since, true), Granted)
		l.set()
		l.want(l.renewAs(a, 0), Found)
		l.want(l.renewAs(c, 0), Found)
	})
}

func TestNodeWaitsForOneLoadEvenIfAHedgeIsRunning(t *testing.T) {
	withLeader(t, func(l leader) {
		l.request(a)
		l.poll(b, time.Now(), true)
		l.want(l.request(c), Busy)
		since := time.Now()
		time.Sleep(time.Nanosecond)
		l.release(&release{keySet: k}, a)
		l.want(l.poll(c, since, false), Denied)
		l.want(l.request(d), Busy)
		l.want(l.poll(d, time.Now(), false), Busy)
	})
}

func TestRefreshesBackOff(t *testing.T) {
	withLeader(t, func(l leader) {
		refresh := func(by uint64) Result {
			defer l.release(&release{keySet: k}, by)
			return l.acquire(&acquire{k, time.Minute, []uint64{l.state.Version()}, 8 * time.Second}, by)
		}
		for range 2 { // the backoff restarts for a new version of the entry
			l.set()
			for _, backoff := range []time.Duration{1, 2, 4, 8, 8} {
				l.want(refresh(a), Granted)
				time.Sleep(backoff*time.Second/2 - 1)
				l.want(refresh(b), Busy)
				time.Sleep(backoff*time.Second/2 + 1)
			}
		}
		l.set()
		if l.release(&release{keySet: k}, a); len(l.backoffs) != 0 {
			t.Error("the backoff outlasts a successful refresh")
		}
	})
}

func TestReloadWaitsForAnotherEntry(t *testing.T) {
	withLeader(t, func(l leader) {
		l.set()
		old := versions{l.state.Version()}
		reload := func(by uint64) Result { return l.acquire(&acquire{keySet: k, MaxAge: time.Minute, Old: old}, by) }
		poll := func(by uint64) Result {
			r, _ := l.await(&awaitRequest{keySet: k, MaxAge: time.Minute, Old: old}, by, time.Now())
			return r
		}
		l.want(reload(a), Granted)
		l.want(reload(b), Busy)
		l.want(poll(b), Busy)
		l.release(&release{keySet: k}, a)
		l.want(reload(c), Granted) // there is no backoff
		l.set()
		l.want(poll(b), Found)
		l.want(reload(d), Found)
		l.delete("k")
		l.want(reload(d), Granted)
	})
}

func TestLoadLeasesAreBounded(t *testing.T) {
	withLeader(t, func(l leader) {
		for i := range l.limit {
			l.want(l.acquire(&acquire{keySet: keySet{Keys: []string{fmt.Sprint(i)}, IDs: k.IDs}}, a), Granted)
		}
		l.want(l.request(b), Denied)
		time.Sleep(loadTTL)
		if l.want(l.request(b), Granted); len(l.leases) != 1 {
			t.Errorf("got %d leases, want 1", len(l.leases))
		}
	})
}

// in returns the key "k" as a release with the given format requests it.
func in(format command.Format) *acquire {
	q := &acquire{keySet: k, MaxAge: time.Minute}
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
				r := l.acquire(in(next), c)
				l.want(r, Granted)
				if got, want := r.ForeignEntry(0), (Entry{l.state.Version(), old}); got != want {
					t.Errorf("the foreign entry is %v, want %v", got, want)
				}
				l.want(l.acquire(in(next), d), Busy)
			})
		})
	}
}
