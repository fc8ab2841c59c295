package lease

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestUpdateLeasesAreGrantedInOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const key = 7
		table := newUpdateTable(1)
		want := func(by uint64, want Status) {
			t.Helper()
			if got, next := table.acquire(key, owner{by, 1}); got != want || (next.signal != nil) != (want == Busy) {
				t.Errorf("got status %d and wakeup %v, want %d", got, next, want)
			}
		}
		want(a, Granted)
		want(b, Busy)
		want(c, Busy)
		if got, _ := table.acquire(key+1, owner{a, 1}); got != Denied {
			t.Errorf("full table returned status %d, want Denied", got)
		}
		table.release(key, owner{d, 1}) // no effect, because d holds no lease
		want(b, Busy)
		table.release(key, owner{a, 1})
		want(a, Busy)
		want(c, Busy)
		want(b, Granted)
		time.Sleep(updateTTL) // b has died
		table.release(key, owner{c, 1})
		want(a, Granted)
		table.release(key, owner{a, 1})
		if table.isInUse(key) || len(table.leases) > 0 {
			t.Error("lease remains after its release")
		}
	})
}
