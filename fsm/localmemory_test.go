package fsm

import (
	"fmt"
	"strings"
	"testing"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/store"
)

const (
	lenderShare  = 10_000
	lenderLimit  = 200_000
	readSlotCost = 48 // what a read table adds to the size of a decoded value
)

// lender is a replica that lends its free memory to node-local data.
type lender struct {
	*replica
	keys int
}

// newLender returns a replica whose entries take a fifth of their limit, and whose decoded values
// take all the rest.
func newLender(t *testing.T) *lender {
	r := &lender{replica: newReplica(t)}
	r.Balancer.SetLocalShare(lenderShare)
	r.Balancer.LendFreeMemory(2 * lenderLimit)
	r.setLimit(lenderLimit)
	r.fill(lenderLimit / 5)
	table := r.Table(sessions.Name)
	table.Walk(func(e *store.Entry, v *store.Value) bool {
		admit(table, e, v, "decoded", 1500)
		return true
	})
	r.expectDecoded(lenderShare + lenderLimit - r.Account().Used)
	return r
}

func (r *lender) setLimit(bytes int64) {
	r.apply(0, &command.Decisions{Limit: command.Budget{Member: "m", Bytes: bytes}})
}

// fill adds entries until they take nearly the given number of bytes.
func (r *lender) fill(bytes int64) {
	for ; r.Account().Used+store.Cost(4, 100) <= bytes; r.keys++ {
		r.do(0, set(fmt.Sprint(r.keys), strings.Repeat("v", 100), noTTL))
	}
}

// expectDecoded checks that the decoded values fill the given number of bytes.
func (r *lender) expectDecoded(bytes int64) {
	r.t.Helper()
	if got := r.Local.Used(); got > bytes || got <= bytes-1500-readSlotCost {
		r.t.Fatalf("decoded values take %d bytes, want just under %d", got, bytes)
	}
}

func TestDecodedValuesYieldFreeMemory(t *testing.T) {
	for name, take := range map[string]func(r *lender) (free int64){
		"to entries": func(r *lender) int64 {
			r.fill(lenderLimit)
			return lenderLimit - r.Account().Used
		},
		"to a lower limit": func(r *lender) int64 {
			r.setLimit(lenderLimit / 2)
			return lenderLimit/2 - r.Account().Used
		},
		"to a lower budget of this node": func(r *lender) int64 {
			r.Balancer.LendFreeMemory(lenderLimit / 2)
			return lenderLimit/2 - r.Account().Used
		},
		"to an incoming snapshot": func(r *lender) int64 {
			r.Balancer.SetIncomingSnapshotBytes(lenderLimit / 2)
			return lenderLimit/2 - r.Account().Used
		},
		"but not their share": func(r *lender) int64 {
			r.Balancer.SetIncomingSnapshotBytes(2 * lenderLimit)
			return 0
		},
		"to the values that a view retains": func(r *lender) int64 {
			r.fill(lenderLimit / 2)
			view := r.Table(sessions.Name).View(lenderLimit)
			r.t.Cleanup(view.Close)
			for key := r.keys / 2; key < r.keys; key++ { // these have no decoded values
				r.do(0, set(fmt.Sprint(key), strings.Repeat("w", 100), noTTL))
			}
			return lenderLimit - r.Account().Used - r.Account().Retained
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := newLender(t)
			r.expectDecoded(lenderShare + take(r))
			if r.Evictions() != 0 {
				t.Errorf("Evictions() = %d, want 0", r.Evictions())
			}
		})
	}
}

func TestReservationsShrinkBeforeApplyReturns(t *testing.T) {
	r := newLender(t)
	reserved := r.Local.Limit()
	r.Local.Reserve(reserved)
	r.Local.OnShrink(func() {
		r.Account() // would deadlock if the machine were locked
		r.Local.Reserve(r.Local.Limit() - reserved)
		reserved = r.Local.Limit()
	})
	for bytes := r.Account().Used; bytes <= lenderLimit; bytes += store.Cost(4, 100) {
		r.fill(bytes)
		if a := r.Account(); a.Used+a.Decoded != lenderLimit+lenderShare {
			t.Fatalf("entries take %d bytes and reservations %d, want %d in total",
				a.Used, a.Decoded, lenderLimit+lenderShare)
		}
	}
}

// A node without a leader or a state still needs memory for its loads and invalidations.
func TestFreeMemoryIsLentWithoutALimit(t *testing.T) {
	r := newLender(t)
	r.Balancer.SetIncomingSnapshotBytes(1000)
	r.Reset()
	if r.Local.Limit() != lenderShare+2*lenderLimit {
		t.Errorf("node-local data may use %d bytes", r.Local.Limit())
	}
}

func TestChangeLogsYieldFreeMemory(t *testing.T) {
	r := newLender(t)
	r.Balancer.LimitChanges(4 * lenderShare)
	defer r.Table(sessions.Name).Watch(sessions.Type).Close()
	r.fill(lenderLimit / 2)
	if a := r.Account(); a.Changes <= lenderShare {
		t.Errorf("changes take %d bytes of a half-empty machine", a.Changes)
	}
	r.fill(lenderLimit)
	if a := r.Account(); a.Used+a.Changes+a.Decoded > lenderLimit+lenderShare {
		t.Errorf("entries take %d bytes, changes %d, and decoded values %d", a.Used, a.Changes, a.Decoded)
	}
}

func TestViewOfClearedMapRetainsNoDecodedValues(t *testing.T) {
	r := newLender(t)
	used, table := r.Account().Used, r.Table(sessions.Name)
	defer table.View(lenderLimit).Close()
	e, v := table.Lookup(sessions.Type, fmt.Sprint(r.keys-1))
	r.do(0, clearMap())
	if retained := r.Account().Retained; retained != used || decodedOf(table, e, v) != nil {
		t.Errorf("the view retains %d bytes for entries of %d, and the decoded value %v", retained, used,
			decodedOf(table, e, v))
	}
}
