package invalidation_test

import (
	"errors"
	"math/rand/v2"
	"runtime"
	"strconv"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/kv/invalidation"
)

// keyCost is the memory of a pending key of one byte.
const keyCost = 97

func TestOnlyFailingGroupsReserveMemory(t *testing.T) {
	run(t, func(t *testing.T, n *node) {
		n.add(n.prices, "a", "b")
		n.wantReserved(0)
		n.next(metadata).finish(errs.ErrNoLeader)
		n.wantReserved(2 * keyCost)
		n.next(metadata).apply()
		n.wantReserved(0)
	})
}

func TestOverflowWidensTheLargestMapInTheFailingGroups(t *testing.T) {
	run(t, func(t *testing.T, n *node) {
		n.limit.Store(2 * keyCost)
		n.partitions.Store(2)
		n.startOutage(metadata)
		n.startOutage(firstOfTwo)
		n.add(n.carts, "a", "b", "c", "d")
		n.add(n.prices, "a")

		n.wantHidden(firstOfTwo, n.carts, "abcd")
		n.wantHidden(secondOfTwo, n.carts, "bd")
		n.wantHidden(metadata, n.prices, "a")
		n.wantReserved(keyCost)
		n.wantPending(5, 0)
		if !n.hasLogged("invalidations_overflowed") {
			t.Error("the overflow was not logged")
		}
	})
}

func TestOverflowKeepsTheOrder(t *testing.T) {
	run(t, func(t *testing.T, n *node) {
		n.maxOperation.Store(40) // holds one map
		n.startOutage(metadata)
		n.add(n.prices, "a", "b")
		n.add(n.pages, "a")
		n.add(n.prices, "c")
		n.limit.Store(keyCost)
		n.Shrink()
		n.wantReserved(keyCost)
		for _, want := range []string{"prices/a prices/b", "prices/*", "pages/a", "prices/*"} {
			n.expect(metadata, want).apply()
		}
		n.wantPending(0, 0)
	})
}

func TestOverflowOfTagsHidesAllTaggedEntries(t *testing.T) {
	run(t, func(t *testing.T, n *node) {
		n.limit.Store(8)
		n.addTags(1, 2)
		n.next(metadata).finish(errs.ErrNoLeader)
		n.wantPending(2, 0)
		if !n.HidesTags(metadata, tagsOf(3)) || n.HidesTags(metadata, nil) {
			t.Error("an entry must be hidden if and only if it has a tag")
		}
		n.expect(metadata, "#*").apply()
		n.wantPending(0, 0)
	})
}

func TestOperationThatIsTooLargeIsWidened(t *testing.T) {
	run(t, func(t *testing.T, n *node) {
		n.add(n.prices, "a")
		n.next(metadata).finish(errs.ErrTooLarge)
		n.wantHidden(metadata, n.prices, "abcd")
		n.expect(metadata, "prices/*").apply()
		n.wantHidden(metadata, n.prices, "")
	})
}

func TestTagsOfSessionsAreNeverWidened(t *testing.T) {
	run(t, func(t *testing.T, n *node) {
		n.sessions.Store(int32(invalidation.HasSessions))
		ticket := n.addTags(1, 2)
		n.next(metadata).finish(errs.ErrTooLarge)
		if applied, err := ticket.Await(t.Context()); applied || !errors.Is(err, errs.ErrFull) {
			t.Errorf("Await() = %v, %v, want ErrFull", applied, err)
		}
		n.addTags(3)
		n.expect(metadata, "#3").apply()
		if n.Dropped() != 1 || !n.hasLogged("invalidations_dropped") {
			t.Errorf("%d drops are recorded, want 1, with a log message", n.Dropped())
		}
	})
}

func TestTagsThatAreTooLargeStayUntilTheSessionsAreKnown(t *testing.T) {
	run(t, func(t *testing.T, n *node) {
		n.sessions.Store(int32(invalidation.UnknownSessions))
		n.addTags(1)
		n.next(metadata).finish(errs.ErrTooLarge)
		retry := n.expect(metadata, "#1")
		n.sessions.Store(int32(invalidation.NoSessions))
		retry.finish(errs.ErrTooLarge)
		n.expect(metadata, "#*").apply()
		if n.Dropped() != 0 {
			t.Errorf("%d drops are recorded, want none", n.Dropped())
		}
	})
}

func TestTagsAreRefusedOnlyUntilSessionsAreRuledOut(t *testing.T) {
	run(t, func(t *testing.T, n *node) {
		n.sessions.Store(int32(invalidation.UnknownSessions))
		n.limit.Store(8)
		n.addTags(1, 2)
		n.next(metadata).finish(errs.ErrTooLarge)
		retry := n.next(metadata)
		if _, err := n.AddTags([]uint64{3}); !errors.Is(err, errs.ErrFull) {
			t.Errorf("AddTags() = %v, want ErrFull", err)
		}
		n.sessions.Store(int32(invalidation.NoSessions))
		n.addTags(3)
		retry.finish(errs.ErrNoLeader)
		n.expect(metadata, "#*").apply()
	})
}

func TestTagIsStoredOnceForAllPartitions(t *testing.T) {
	run(t, func(t *testing.T, n *node) {
		const count = 100_000
		n.limit.Store(64 << 20 / 64)
		n.partitions.Store(32)
		for i := range 32 {
			n.startOutage(invalidation.Group{Index: i, Total: 32})
		}
		random := rand.New(rand.NewPCG(1, 2))
		tags := make([]uint64, 500)
		for range count / len(tags) {
			for i := range tags {
				tags[i] = random.Uint64()
			}
			n.addTags(tags...)
		}
		n.wantPending(count, 0)
		if n.hasLogged("invalidations_overflowed") || n.reserved.Load() < 8*count {
			t.Errorf("the tags have overflowed, or reserve too little: %d bytes", n.reserved.Load())
		}
	})
}

func TestRepeatedTagsDoNotOverflow(t *testing.T) {
	run(t, func(t *testing.T, n *node) {
		n.limit.Store(64 << 20 / 64)
		n.startOutage(metadata)
		tags := make([]uint64, 30_000)
		for i := range tags {
			tags[i] = uint64(i)
		}
		for range 10 {
			n.addTags(tags...)
			time.Sleep(timeout)
		}
		if pending, _ := n.Pending(); pending != len(tags) || n.hasLogged("invalidations_overflowed") {
			t.Errorf("%d tags are pending, want %d without an overflow", pending, len(tags))
		}
	})
}

func TestOutageAllocatesNothingPerMapWithPendingKeys(t *testing.T) {
	run(t, func(t *testing.T, n *node) {
		n.startOutage(metadata)
		for i := range 300 {
			n.add(invalidation.Map{Name: strconv.Itoa(i), Set: new(invalidation.Set)}, "a")
		}
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		const calls = 100
		for range calls {
			n.add(n.prices, "a")
		}
		runtime.ReadMemStats(&after)
		if bytes := (after.TotalAlloc - before.TotalAlloc) / calls; bytes > 8<<10 {
			t.Errorf("an invalidation allocates %d bytes, want at most 8 KiB", bytes)
		}
	})
}
