package watch

import (
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
)

var target = command.Target{Type: command.NewMapType(1), Name: "m"}

// fixture is a state machine with dispatchers.
type fixture struct {
	testing.TB
	*fsm.Machine
	table      *fsm.Table
	registry   *Registry
	unreadable atomic.Bool
	outage     atomic.Uint64
	now        atomic.Int64 // the cluster time that IsExpired compares with
	sequence   uint64
}

func newFixture(t testing.TB) *fixture {
	r := &fixture{TB: t, Machine: fsm.New(nil), sequence: 1}
	r.Balancer.LimitChanges(1 << 20)
	r.table = r.Table(target.Name)
	r.registry = &Registry{Closing: t.Context(), Start: func(f func()) bool { go f(); return true }}
	r.registry.Outage = r.outage.Load
	r.registry.Readable = func() error {
		if r.unreadable.Load() {
			return errors.New("node is not readable")
		}
		return nil
	}
	r.registry.IsExpired = func(expiry int64) bool { return expiry <= r.now.Load() }
	return r
}

// apply applies count operations, and returns how long that took.
func (r *fixture) apply(ops []byte, count int) time.Duration {
	entry := command.AppendBatch(command.AppendLogEntry(nil, 1, 0, nil, 1),
		&command.Batch{Origin: 1, FirstPending: r.sequence, First: r.sequence, Count: count, Ops: ops})
	r.sequence += uint64(count)
	start := time.Now()
	if err := r.Apply(r.Index()+1, entry); err != nil {
		r.Fatal(err)
	}
	return time.Since(start)
}

func (r *fixture) set(key string, size int) {
	r.apply(command.AppendSet(nil, command.Set, 1000, target, key, command.TTL{}, make([]byte, size), nil), 1)
}

// watch returns a function that requests the next batch, and checks its keys.
func (r *fixture) watch(keys ...string) (next func(want string)) {
	batches, requested := make(chan string, 1), false
	w := r.registry.Watch(r.table, target.Type, keys, func(batch []fsm.Change) bool {
		var keys []string
		for _, c := range batch {
			keys = append(keys, c.Entry.Key())
		}
		batches <- "[" + strings.Join(keys, " ") + "]"
		return true
	})
	r.Cleanup(w.Close)
	return func(want string) {
		r.Helper()
		if !requested {
			w.Next()
		}
		synctest.Wait()
		got := "nothing"
		requested = len(batches) == 0
		if !requested {
			got = <-batches
		}
		if got != want {
			r.Errorf("got %s, want %s", got, want)
		}
	}
}

func TestWatcherGetsTheChangesSinceItsLastBatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t)
		all, one := r.watch(), r.watch("b")
		r.set("before", 1)
		all("[]")
		one("[]")
		for _, key := range []string{"a", "b", "c", "b"} {
			r.set(key, 1)
		}
		all("[a b c b]")
		one("[b b]")
		r.set("a", 1)
		all("[a]")
		one("nothing")
	})
}

func TestWatchersAreResyncedWhileAnOutageLasts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t)
		all, one := r.watch(), r.watch("a")
		all("[]")
		one("[]")
		for _, step := range []struct {
			outage uint64
			want   string
		}{{1, "nothing"}, {2, "nothing"}, {2, "[]"}, {2, "[]"}, {0, "nothing"}, {0, "nothing"}} {
			r.outage.Store(step.outage)
			time.Sleep(outageInterval)
			all(step.want)
			one(step.want)
		}
	})
}

func TestWatchersWaitUntilTheNodeIsReadable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t)
		all, one := r.watch(), r.watch("a")
		all("[]")
		one("[]")
		r.unreadable.Store(true)
		r.Reset()
		r.set("a", 1)
		all("nothing")
		one("nothing")
		r.unreadable.Store(false)
		time.Sleep(readablePollInterval)
		all("[]")
		one("[]")
		all("nothing")
	})
}

// A watcher that is up to date misses nothing when the log drops its older half, unless a value is larger
// than the whole log.
func TestFullLogResyncsOnlyLaggingWatchers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t)
		fast, slow := r.watch(), r.watch()
		fast("[]")
		slow("[]")
		for i := range 20 {
			r.set(fmt.Sprint(i), i*50_000)
			fast(fmt.Sprintf("[%d]", i))
			if bytes := r.Account().Retained; bytes > 1<<20 {
				t.Fatalf("change log takes %d bytes, want at most 1 MiB", bytes)
			}
		}
		slow("[]")
		r.set("large", 1<<20)
		fast("[]")
	})
}

// All operations are applied at cluster time 1, so an entry with a TTL of 99 expires at 100.
func TestLateExtensionResyncsWatchers(t *testing.T) {
	setTTL := func(ttl int64) []byte { return command.AppendSetTTL(nil, 1000, target, "a", ttl) }
	renew := func(keys ...string) []byte { return command.AppendRenew(nil, 1000, target, 500, 500, keys) }
	var many []string
	for i := range 20_000 { // more than the log can hold
		many = append(many, fmt.Sprint(i))
	}
	for name, c := range map[string]struct {
		now           int64
		op            []byte
		all, a, other string
	}{
		"Expire in time":    {99, setTTL(500), "nothing", "nothing", "nothing"},
		"Persist in time":   {99, setTTL(0), "nothing", "nothing", "nothing"},
		"renewals in time":  {99, renew(append(many, "a")...), "nothing", "nothing", "nothing"},
		"late Expire":       {100, setTTL(500), "[]", "[]", "nothing"},
		"late Persist":      {100, setTTL(0), "[]", "[]", "nothing"},
		"late renewal":      {100, renew("a"), "[]", "[]", "nothing"},
		"an earlier expiry": {100, setTTL(50), "nothing", "nothing", "nothing"},
		"one late of many":  {100, renew(append(append(many[:2000:2000], "a"), many[2000:]...)...), "[]", "[]", ""},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newFixture(t)
				r.apply(command.AppendSet(nil, command.Set, 1000, target, "a", command.TTL{Nanoseconds: 99}, nil, nil),
					1)
				if len(c.op) > len(many) {
					op := command.AppendSetMany(nil, 1000, target, command.TTL{Nanoseconds: 200}, len(many))
					for _, key := range many {
						op = command.AppendPair(op, key, nil, 0, nil)
					}
					r.apply(op, 1)
				}
				all, a, other := r.watch(), r.watch("a"), r.watch("other")
				all("[]")
				a("[]")
				other("[]")
				r.now.Store(c.now)
				r.apply(c.op, 1)
				synctest.Wait()
				r.now.Store(300) // the dispatcher reads the clock without waiting for the consumers
				all(c.all)
				a(c.a)
				if c.other != "" { // otherwise it depends on the dispatcher's speed
					other(c.other)
				}
				all("nothing")
			})
		})
	}
}
