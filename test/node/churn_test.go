package node_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// chain writes one key repeatedly, each time on condition that its previous write is still there. That
// detects lost writes, and writes that are applied twice.
type chain struct {
	partition int
	key       string
	version   uint64 // version of the last acknowledged write
	uncertain bool   // the outcome of a later write is unknown
	writes    int
}

func (c *chain) write(p *testCluster, at int) error {
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Second)
	defer cancel()
	n := p.node(at)
	if n == nil {
		time.Sleep(time.Millisecond)
		return nil
	}
	all, err := n.Partitions().Open(ctx)
	if err != nil {
		return nil // the node just started
	}
	outcome, err := all[c.partition].Writes.Do(ctx, 10, func(dst []byte, timeout uint64) []byte {
		return command.AppendSetIfVersion(dst, timeout, command.Target{Name: "m"}, c.key, c.version, command.TTL{},
			[]byte("v"), nil)

	})
	switch {
	case errors.Is(err, errs.ErrUnknownOutcome):
		c.uncertain = true
	case err != nil:
	case outcome.Code == command.Applied, outcome.Code == command.ConditionFailed && c.uncertain &&
		outcome.Version > c.version:
		c.version, c.uncertain = outcome.Version, false
		c.writes++
	default:
		return fmt.Errorf("partition %d, key %s: write %d had version %d, but the next outcome is %+v",
			c.partition, c.key, c.writes, c.version, outcome)
	}
	return nil
}

// Nodes crash and restart without their data, and others are isolated for a while.
func TestNoWriteIsLostDuringChurn(t *testing.T) {
	testtier.Standard(t)
	synctest.Test(t, func(t *testing.T) {
		const nodes, chains = 4, 32
		p := newTestCluster(t, nodes)
		var writing sync.WaitGroup
		var stop atomic.Bool
		var writes atomic.Int64
		for i := range chains {
			writing.Go(func() {
				c := chain{partition: i % 8, key: fmt.Sprint(i)}
				for !stop.Load() {
					if err := c.write(p, rand.IntN(nodes)); err != nil {
						t.Error(err)
						return
					}
					// Without a sleep, virtual time would not advance.
					time.Sleep(time.Duration(rand.IntN(60)) * time.Millisecond)
				}
				writes.Add(int64(c.writes))
			})
		}
		time.Sleep(time.Second) // until all voters of the metadata group know each other
		for range testtier.Pick(3, 8) {
			if i := rand.IntN(nodes); rand.IntN(3) > 0 {
				p.restart(i, time.Duration(rand.IntN(200))*time.Millisecond)
			} else {
				p.net.Isolate(host(i))
				time.Sleep(time.Duration(rand.IntN(3000)) * time.Millisecond)
				p.net.Heal()
			}
			for i := range nodes { // so that only one node is down at a time
				if err := p.node(i).Readiness.WaitReady(t.Context()); err != nil {
					t.Error(err)
				}
			}
		}
		stop.Store(true)
		writing.Wait()
		t.Logf("%d writes", writes.Load())
	})
}
