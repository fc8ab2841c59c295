package fsm

import (
	"testing"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/store"
)

const deferAll = command.DeferRejection | command.DeferEviction | command.DeferPinned

func declarePolicy(name string, policy command.Policy) op {
	return command.AppendDeclare(nil, timeout, mapNamed(name),
		[]command.Option{{Field: command.FieldPolicy, Value: uint64(policy)}})
}

// The group holds two evictable entries of 1000 bytes. Its memory limit (Budget.Limit) leaves 500 bytes
// free, and pinned entries may use 1000 bytes (Budget.PinnedLimit).
func TestWriteDeferredUntilLimitRaised(t *testing.T) {
	const rejection, eviction, pinned = command.DeferRejection, command.DeferEviction, command.DeferPinned
	tests := []struct {
		name, mapName string
		size          int
		deferral      command.Deferral
		want          command.Code
		evicts        bool
	}{
		{"fits", "pages", 10, deferAll, command.Applied, false},
		{"would evict", "pages", 1000, rejection | eviction, command.Deferred, false},
		{"has waited long enough", "pages", 1000, rejection, command.Applied, true},
		{"exceeds the limit", "pages", 5000, rejection, command.Deferred, false},
		{"exceeds the limit, deferral disabled", "pages", 5000, 0, command.TooLarge, false},
		{"is pinned and evicts", "locks", 600, 0, command.Applied, true},
		{"exceeds the pinned limit", "locks", 1000, pinned, command.Deferred, false},
		{"exceeds the pinned limit, deferral disabled", "locks", 1000, rejection | eviction, command.OutOfMemory,
			false},
		{"is essential", "essential", 5000, deferAll, command.Applied, true},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			l := newLeader(t, 1)
			l.proposeAll(declarePolicy("locks", command.NoEviction), declarePolicy("essential", command.Essential),
				put(mapNamed("pages"), "a", 1000), put(mapNamed("pages"), "b", 1000))
			used := l.state.used
			budget := command.Budget{Member: "n1", Bytes: 1 << 20, Limit: used + 500, PinnedLimit: 1000}
			l.propose(command.Decisions{Limit: budget})
			write := put(mapNamed(test.mapName), "k", test.size)
			got := l.propose(command.Decisions{Defer: test.deferral}, write)[0].Code
			if got != test.want || l.Evictions() > 0 != test.evicts {
				t.Fatalf("code %d after %d evictions, want code %d", got, l.Evictions(), test.want)
			}
			if got != command.Deferred {
				return
			}
			demand := l.Demand(l.Clock())
			if want := used + store.Cost(1, test.size); demand.Deferred != l.Index() ||
				demand.Bytes != want && demand.Pinned != want-used {
				t.Errorf("the demand is %+v, want %d bytes", demand, want)
			}
			budget.Limit, budget.PinnedLimit = 10_000, 10_000
			if got := l.propose(command.Decisions{Limit: budget}, write)[0].Code; got != command.Applied {
				t.Errorf("code after raising the limits = %d, want Applied", got)
			}
			if demand := l.Demand(l.Clock()); demand.Since != 0 || l.Demand(l.Clock()+demandTTL(0)+1) != (Demand{}) {
				t.Errorf("the demand %+v is still unmet, or does not expire", demand)
			}
		})
	}
}

// On a slow link, the retry of a large operation arrives several seconds after the previous attempt.
func TestDemandPersistsUntilLargeWriteRetries(t *testing.T) {
	l := newLeader(t, 1)
	budget := command.Budget{Member: "n1", Bytes: 1 << 20, Limit: 1000, PinnedLimit: 1 << 19}
	l.propose(command.Decisions{Limit: budget, Defer: deferAll}, put(mapNamed("pages"), "k", 300_000))
	after := func(d time.Duration) int64 { return l.Demand(l.Clock() + int64(d)).Bytes }
	if soon, late := after(5*time.Second), after(time.Minute); soon < 300_000 || late != 0 {
		t.Errorf("the demand is %d bytes after five seconds, and %d after a minute", soon, late)
	}
}
