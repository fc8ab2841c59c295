package memory_test

import (
	"testing"

	"github.com/inelpandzic/imdgo/internal/memory"
)

// fullCache always uses all the memory that it may.
type fullCache struct{ limit int64 }

func (c *fullCache) SetLimit(bytes int64) { c.limit = bytes }

func (c *fullCache) Used() int64 { return c.limit }

func TestReservationsTakeMemoryFromTheCache(t *testing.T) {
	cache := new(fullCache)
	local := memory.NewLocal(cache)
	local.SetLimit(100)
	for _, step := range []struct{ reserve, cache, used int64 }{
		{reserve: 30, cache: 70, used: 100},
		{reserve: 90, cache: 0, used: 120},
		{reserve: -120, cache: 100, used: 100},
	} {
		local.Reserve(step.reserve)
		if cache.limit != step.cache || local.Used() != step.used {
			t.Errorf("after Reserve(%d), the cache may use %d bytes and %d are used, want %d and %d",
				step.reserve, cache.limit, local.Used(), step.cache, step.used)
		}
	}
}

func TestShrinkRunsOnceAfterTheLimitHasFallen(t *testing.T) {
	local := memory.NewLocal(new(fullCache))
	calls := 0
	local.OnShrink(func() {
		calls++
		local.Reserve(0) // would deadlock if the account were locked
	})
	for _, step := range []struct{ limit, calls int }{{100, 0}, {100, 0}, {50, 1}, {50, 1}, {60, 1}, {0, 2}} {
		local.SetLimit(int64(step.limit))
		local.Shrink()
		if calls != step.calls {
			t.Errorf("%d calls at a limit of %d, want %d", calls, step.limit, step.calls)
		}
	}
}
