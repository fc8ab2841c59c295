package config_test

import (
	"bytes"
	"fmt"
	"log/slog"
	"math"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/config/memlimit"
	"github.com/inelpandzic/imdgo/monitor"
)

const (
	mib     = 1 << 20
	noLimit = math.MaxInt64
)

// A container pretends a cgroup, at first of 1,000 MiB, on a machine of 64,000 MiB.
type container struct {
	*testing.T
	limit atomic.Int64 // 0 for none
	log   bytes.Buffer // read it only while all caches are idle or closed
}

// inContainer runs f as a subtest in virtual time, without a soft limit.
func inContainer(t *testing.T, name string, f func(c *container)) {
	t.Run(name, func(t *testing.T) {
		t.Setenv("GOMEMLIMIT", "")
		t.Setenv("KUBERNETES_SERVICE_HOST", "")
		t.Setenv("ECS_CONTAINER_METADATA_URI_V4", "")
		defer debug.SetMemoryLimit(debug.SetMemoryLimit(noLimit))
		defer func(system memlimit.Sources) { memlimit.System = system }(memlimit.System)
		synctest.Test(t, func(t *testing.T) {
			c := &container{T: t}
			c.limit.Store(1000 * mib)
			memlimit.System.Cgroup = func() (int64, error) { return c.limit.Load(), nil }
			memlimit.System.Machine = func() (int64, error) { return 64_000 * mib, nil }
			f(c)
		})
	})
}

func (c *container) start(opts ...imdgo.Option) *imdgo.Cache {
	c.Helper()
	synctest.Wait()
	logger := slog.New(slog.NewTextHandler(&c.log, nil))
	if c.log.Len() > 0 { // only the first cache logs, because the buffer has no lock
		logger = slog.New(slog.DiscardHandler)
	}
	cache, err := imdgo.New(append(opts, imdgo.WithLogger(logger))...)
	if err != nil {
		c.Fatal(err)
	}
	c.Cleanup(func() { c.close(cache) })
	return cache
}

func (c *container) close(cache *imdgo.Cache) {
	c.Helper()
	if err := cache.Close(); err != nil {
		c.Error(err)
	}
}

// wait lets each cache read the limits twice.
func (c *container) wait() {
	time.Sleep(150 * time.Second)
	synctest.Wait()
}

func (c *container) resize(limit int64) {
	c.limit.Store(limit)
	c.wait()
}

func (c *container) wantSoftLimit(want int64) {
	c.Helper()
	if got := debug.SetMemoryLimit(-1); got/mib != want/mib {
		c.Errorf("the soft limit is %d MiB, want %d", got/mib, want/mib)
	}
}

func (c *container) wantBudget(cache *imdgo.Cache, want int64) {
	c.Helper()
	if got := cache.Stats().BudgetBytes; got/mib != want/mib {
		c.Errorf("the budget is %d MiB, want %d", got/mib, want/mib)
	}
}

// unsafeProblem returns the text of the problem memory_budget_unsafe, or "".
func unsafeProblem(cache *imdgo.Cache) string {
	problems := cache.Cluster().Problems()
	i := slices.IndexFunc(problems, func(p monitor.Problem) bool { return p.Name == "memory_budget_unsafe" })
	if i < 0 {
		return ""
	}
	return problems[i].Text
}

func TestSoftLimitIsAShareOfTheContainer(t *testing.T) {
	for limit, want := range map[int64]int64{1000: 900, 320: 288, 256: 224, 128: 112, 64: 48, 40: 30} {
		inContainer(t, fmt.Sprint(limit, " MiB"), func(c *container) {
			c.limit.Store(limit * mib)
			cache := c.start()
			c.wantSoftLimit(want * mib)
			c.wait()
			c.wantBudget(cache, limit*mib/5) // not a share of the soft limit
		})
	}
}

func TestSoftLimitFollowsTheContainer(t *testing.T) {
	inContainer(t, "and logs each change", func(c *container) {
		cache := c.start()
		c.resize(2000 * mib)
		c.wantSoftLimit(1800 * mib)
		c.wantBudget(cache, 400*mib)
		c.resize(500 * mib)
		c.wantSoftLimit(450 * mib)
		c.resize(0)
		c.wantSoftLimit(noLimit)
		if n := strings.Count(c.log.String(), "event=soft_memory_limit_set"); n != 3 {
			c.Errorf("got %d records of a new limit, want 3:\n%s", n, &c.log)
		}
	})
	inContainer(t, "until the last cache closes", func(c *container) {
		first, second := c.start(), c.start()
		c.close(first)
		c.close(first)
		c.wantSoftLimit(900 * mib)
		c.resize(2000 * mib)
		c.wantSoftLimit(1800 * mib)
		c.close(second)
		c.wantSoftLimit(noLimit)
		c.start()
		c.wantSoftLimit(1800 * mib)
	})
	inContainer(t, "but not for a remaining cache of a fixed size", func(c *container) {
		c.start(imdgo.WithMemoryBytes(64 * mib))
		c.close(c.start())
		c.wantSoftLimit(noLimit)
	})
}

func TestNoSoftLimit(t *testing.T) {
	for name, start := range map[string]func(c *container){
		"without a container's limit": func(c *container) {
			c.limit.Store(0)
			c.start()
		},
		"with GOMEMLIMIT=off": func(c *container) {
			c.Setenv("GOMEMLIMIT", "off")
			c.start()
		},
		"in client mode": func(c *container) {
			c.start(imdgo.WithClientMode(), imdgo.WithMembers("127.0.0.1:1"))
		},
		"with WithMemoryBytes": func(c *container) { c.start(imdgo.WithMemoryBytes(64 * mib)) },
		"in a test cluster": func(c *container) {
			imdgotest.NewCluster(c.T, 1, imdgotest.WithCacheOptions(imdgo.WithMemoryPercent(20)))
		},
		"after New has failed": func(c *container) {
			_, err := imdgo.New(imdgo.WithBindAddr("127.0.0.1:0"), imdgo.WithDataDir(c.TempDir()),
				imdgo.WithLogger(slog.New(slog.DiscardHandler)))
			if err == nil {
				c.Fatal("New accepted a data directory with port 0")
			}
		},
	} {
		inContainer(t, name, func(c *container) {
			start(c)
			c.wantSoftLimit(noLimit)
			c.wait()
			c.wantSoftLimit(noLimit)
		})
	}
}

func TestSoftLimitOfTheProgramWins(t *testing.T) {
	inContainer(t, "before New", func(c *container) {
		debug.SetMemoryLimit(500 * mib)
		cache := c.start()
		c.resize(2000 * mib)
		c.wantBudget(cache, 100*mib)
		c.close(cache)
		c.wantSoftLimit(500 * mib)
	})
	for _, limit := range []int64{500 * mib, 900 * mib, 4000 * mib, noLimit} {
		inContainer(t, fmt.Sprint("after New, ", limit/mib, " MiB"), func(c *container) {
			first := c.start()
			debug.SetMemoryLimit(limit)
			c.resize(2000 * mib)
			second := c.start()
			c.wantSoftLimit(limit)
			c.close(first)
			c.close(second)
			c.wantSoftLimit(limit)
		})
	}
	inContainer(t, "until it restores the previous one", func(c *container) {
		c.start()
		previous := debug.SetMemoryLimit(500 * mib)
		c.resize(2000 * mib)
		debug.SetMemoryLimit(previous)
		c.wait()
		c.wantSoftLimit(1800 * mib)
	})
}

func TestWarningsAtStartupInAContainer(t *testing.T) {
	for _, test := range []struct {
		name      string
		budget    imdgo.Option
		softLimit int64
		warning   string // "" for none
		isProblem bool
	}{
		{"half of the container", imdgo.WithMemoryPercent(50), noLimit, "", false},
		{"more than half", imdgo.WithMemoryPercent(51), noLimit, "lower WithMemoryPercent", false},
		{"more than half, with a limit", imdgo.WithMemoryPercent(60), 900 * mib, "lower WithMemoryPercent", false},
		{"all of it", imdgo.WithMemoryPercent(100), noLimit, "lower the budget", true},
		{"fixed size without a limit", imdgo.WithMemoryBytes(600 * mib), noLimit, "set GOMEMLIMIT", true},
		{"fixed size with a limit", imdgo.WithMemoryBytes(600 * mib), 900 * mib, "", false},
		{"limit below the container's", imdgo.WithMemoryPercent(20), 999 * mib, "", false},
		{"limit at the container's", imdgo.WithMemoryPercent(20), 1000 * mib, "GOMEMLIMIT is 1000 MiB", true},
		{"limit above the container's", imdgo.WithMemoryPercent(20), 4000 * mib, "GOMEMLIMIT is 4000 MiB", true},
	} {
		inContainer(t, test.name, func(c *container) {
			debug.SetMemoryLimit(test.softLimit)
			cache := c.start(test.budget)
			problem := unsafeProblem(cache)
			c.close(cache)
			log := c.log.String()
			warns := strings.Contains(log, "event=memory_budget_unsafe")
			if warns != (test.warning != "") || !strings.Contains(log, test.warning) {
				c.Errorf("want the warning %q in the log:\n%s", test.warning, log)
			}
			if (problem != "") != test.isProblem {
				c.Errorf("got the problem %q, want one: %v", problem, test.isProblem)
			}
		})
	}
}

func TestProblemWhileTheLiveHeapIsNearTheLimit(t *testing.T) {
	for setting, advice := range map[string]string{"": "lower the budget, or add memory", "off": "set GOMEMLIMIT"} {
		inContainer(t, "GOMEMLIMIT="+setting, func(c *container) {
			c.Setenv("GOMEMLIMIT", setting)
			defer debug.SetGCPercent(debug.SetGCPercent(100))
			c.limit.Store(256 * mib)
			cache := c.start()
			heap := make([]byte, 170*mib)
			runtime.GC()
			if got := unsafeProblem(cache); !strings.Contains(got, advice) {
				c.Errorf("with a large heap, got the problem %q, want %q in it", got, advice)
			}
			runtime.KeepAlive(heap)
			runtime.GC()
			if got := unsafeProblem(cache); got != "" {
				c.Errorf("after the heap has shrunk, got the problem %q", got)
			}
		})
	}
}

func TestWarningIfTheBudgetIsAShareOfTheHost(t *testing.T) {
	const ecs, kubernetes = "ECS_CONTAINER_METADATA_URI_V4", "KUBERNETES_SERVICE_HOST"
	percent := imdgo.WithMemoryPercent(20)
	for name, test := range map[string]struct {
		variable         string
		limit, softLimit int64
		budget           imdgo.Option
		warns            bool
	}{
		"ECS":               {ecs, 0, noLimit, percent, true},
		"Kubernetes":        {kubernetes, 0, noLimit, percent, true},
		"no container":      {"OTHER", 0, noLimit, percent, false},
		"container's limit": {ecs, 1000 * mib, noLimit, percent, false},
		"GOMEMLIMIT":        {ecs, 0, 1000 * mib, percent, false},
		"fixed size":        {ecs, 0, noLimit, imdgo.WithMemoryBytes(100 * mib), false},
	} {
		inContainer(t, name, func(c *container) {
			c.Setenv(test.variable, "set")
			c.limit.Store(test.limit)
			debug.SetMemoryLimit(test.softLimit)
			c.close(c.start(test.budget))
			if warns := strings.Contains(c.log.String(), "share of the host"); warns != test.warns {
				c.Errorf("got a warning = %t, want %t:\n%s", warns, test.warns, &c.log)
			}
		})
	}
}
