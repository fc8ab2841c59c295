package loader

import (
	"strings"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo/internal/errs"
)

// fillWindow starts a store that occupies the whole window for d. Later stores take a second.
func fillWindow(f *fixture, d time.Duration) {
	f.shard.inject(faults{storeDelay: d})
	f.get("large")
	f.wantQuery("large").reply(strings.Repeat("x", maxWindow))
	f.shard.inject(faults{storeDelay: time.Second})
}

func TestFullWindowAdmitsNewestStoreFirst(t *testing.T) {
	large := strings.Repeat("x", maxWindow)
	run(t, func(f *fixture) {
		fillWindow(f, time.Second)
		for _, key := range []string{"older", "newer"} {
			f.get(key)
			f.wantQuery(key).reply(large)
		}
		sleep(2 * time.Second)
		f.wantStored("newer", large)
		f.wantNotStored("older")
		sleep(time.Second)
		f.wantStored("older", large)
	})
}

func TestStoreThatWaitsTooLongIsSkipped(t *testing.T) {
	run(t, func(f *fixture) {
		fillWindow(f, time.Minute)
		f.get("k")
		f.wantQuery("k").reply("v")
		sleep(maxWindowWait - 1)
		f.wantCount("Skipped", &f.counters.Skipped, 0)
		sleep(1)
		f.wantCount("Skipped", &f.counters.Skipped, 1)
		sleep(time.Minute)
		f.wantNotStored("k")
	})
}

func TestStuckPartitionBlocksOthersOnlyBriefly(t *testing.T) {
	run(t, func(f *fixture) {
		fillWindow(f, time.Minute)
		f.get("2/k")
		f.wantQuery("2/k").reply("v")
		sleep(maxWindowUse - 1)
		f.wantNotStored("2/k")
		sleep(1)
		f.wantStored("2/k", "v")
	}, partitioned)
}

func TestRemovalBypassesFullWindow(t *testing.T) {
	run(t, func(f *fixture) {
		q := startRefresh(f, "k")
		fillWindow(f, time.Minute)
		q.fail(errs.ErrNotFound)
		sleep(time.Second)
		f.wantNotStored("k")
	}, refreshing)
}
