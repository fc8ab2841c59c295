package registry_test

import (
	"errors"
	"testing"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/errs"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestOverrideFollowsOutstandingChangesThatWouldCancelIt(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		c.createMap(replicated)
		c.start("b").Open(replicated, options(ttl(1)))
		advance(moment)
		c.remove("b")

		a := c.join("a")
		a.Open(replicated, options(ttl(2)))
		must(t, a.Override(t.Context(), replicated, options(ttl(3)), nil))
		c.wantApplied(command.Register, command.Register, command.Retire, command.Override)
		c.wantOptions(replicated, ttl(3))

		must(t, a.Override(t.Context(), replicated, nil, nil))
		c.wantOptions(replicated, ttl(2))
	})
}

func TestOverrideReachesAllPartitionsWithAtLeastOneEntryEach(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		c.createPartitionedMap()
		a := c.join("a")
		must(t, a.Override(t.Context(), partitioned, options(maxEntries(1)), a.Partitions()))
		for _, p := range c.partitions {
			p.wantOptions(inPartition, maxEntries(1))
		}
	})
}

func TestOverrideOfAMissingMapFails(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		err := c.join("a").Override(t.Context(), replicated, options(ttl(1)), nil)
		if !errors.Is(err, errs.ErrNotFound) {
			t.Errorf("Override() = %v, want ErrNotFound", err)
		}
	})
}
