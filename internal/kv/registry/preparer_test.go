package registry_test

import (
	"errors"
	"sync"
	"testing"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/kv/registry"
)

// openReplicated opens a handle, and returns its preparer.
func (p *process) openReplicated(options ...command.Option) *registry.Preparer {
	return p.NewPreparer(p.Open(replicated, options), len(options) > 0, p.cluster)
}

// openPartitioned opens a handle, and returns its preparer for the first partition.
func (p *process) openPartitioned(options ...command.Option) *registry.Preparer {
	c := p.cluster
	return p.NewPartitionPreparer(p.Open(partitioned, options), len(options) > 0, c.partitions[0],
		registry.PartitionCopy{
			ID:          partitioned,
			Reservation: c.state.Table(partitioned.Name),
			Partition:   p.Partitions()[0],
			Count:       len(c.partitions),
		})
}

func wantPrepared(t *testing.T, p *registry.Preparer, want bool) {
	t.Helper()
	if got := p.IsPrepared(); got != want {
		t.Fatalf("IsPrepared() = %v, want %v", got, want)
	}
}

func TestWriteWithoutOptionsNeverWaits(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		p := c.join("a").openReplicated()
		if !p.TryPrepare() {
			t.Fatal("TryPrepare failed")
		}
		c.dataID++
		wantPrepared(t, p, true)
		c.wantApplied()
	})
}

func TestFirstWritesShareOneRegistration(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		p := c.join("a").openReplicated(ttl(1))
		var writers sync.WaitGroup
		for range 10 {
			writers.Go(func() {
				if err := p.Prepare(t.Context(), false); err != nil {
					t.Error(err)
				}
			})
		}
		writers.Wait()
		wantPrepared(t, p, true)
		c.wantApplied(command.Register)
	})
}

func TestWriteWaitsForTheOptionsOfAnotherHandle(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		a := c.join("a")
		a.openReplicated(ttl(1))
		p := a.openReplicated()
		if p.TryPrepare() {
			t.Fatal("the write may overtake the options")
		}
		must(t, p.Prepare(t.Context(), false))
		c.wantOptions(replicated, ttl(1))
	})
}

func TestWriteRetiresADepartedProcessWhoseOptionsStillApply(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		must(t, c.join("b").openReplicated(ttl(1)).Prepare(t.Context(), false))
		c.remove("b")
		must(t, c.join("c").openReplicated().Prepare(t.Context(), false))
		c.wantRegistrants(replicated, "c2")
		c.wantOptions(replicated)
	})
}

func TestWriteCopiesTheOptionsOfOtherProcessesToItsPartition(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		c.createPartitionedMap()
		c.start("a").Open(partitioned, options(maxEntries(10)))
		advance(moment)
		p := c.join("b").openPartitioned()
		if p.TryPrepare() {
			t.Fatal("the write may overtake the options")
		}
		must(t, p.Prepare(t.Context(), false))
		c.partitions[0].wantOptions(inPartition, maxEntries(5))
	})
}

func TestFailedPreparationIsRepeated(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		p := c.join("a").openPartitioned(ttl(1))
		c.partitions[0].err = errs.ErrNoLeader
		if err := p.Prepare(t.Context(), false); !errors.Is(err, errs.ErrNoLeader) {
			t.Errorf("Prepare() = %v, want ErrNoLeader", err)
		}
		wantPrepared(t, p, false)
	})
}

func TestPreparationIsRepeatedIfTheOptionsMayBeLost(t *testing.T) {
	for name, lose := range map[string]func(*cluster, *registry.Preparer){
		"partition lost its state": func(c *cluster, _ *registry.Preparer) { c.partitions[0].dataID++ },
		"write was rejected":       func(_ *cluster, p *registry.Preparer) { p.Reset() },
		"map was dropped": func(c *cluster, _ *registry.Preparer) {
			c.setUp(func(dst []byte, timeout uint64) []byte {
				return command.AppendDrop(dst, timeout, partitioned.Name)
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(t *testing.T, c *cluster) {
				c.createPartitionedMap()
				p := c.join("a").openPartitioned(ttl(1))
				must(t, p.Prepare(t.Context(), false))
				wantPrepared(t, p, true)
				lose(c, p)
				wantPrepared(t, p, false)
			})
		})
	}
}
