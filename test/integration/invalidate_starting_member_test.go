package integration

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// These tests play the interleavings in the section "Members that start and stop" of docs/design/freshness.md.

func TestNoOldValueWhileAMemberStartsOrStops(t *testing.T) {
	t.Parallel()
	for name, stop := range map[string]func(*farCluster, string){
		"Close":   (*farCluster).Stop,
		"a crash": (*farCluster).Kill,
	} {
		restart := func(_ *testing.T, c *farCluster) {
			stop(c, c.reader)
			c.Start(c.reader)
			c.checkReadsDuring(c.awaitReadable)
		}
		runFar(t, "after "+name, 3, restart)
		runFar(t, "from a data directory after "+name, 3, restart, imdgotest.WithDataDirs(t.TempDir()))
	}
	runFar(t, "under a new ID", 3, func(_ *testing.T, c *farCluster) {
		c.removeReader()
		c.checkReadsDuring(c.awaitReadable)
	})
	runFar(t, "under the ID that was removed", 3, func(t *testing.T, c *farCluster) {
		leader := c.Node(c.leader).Cache.Cluster()
		c.Isolate(c.reader)
		ok(t, leader.Remove(ctx, c.Node(c.reader).Cache.Stats().NodeID))
		c.Heal()
		eventually(t, "the reader is removed", func() bool { return len(leader.Members()) == 2 })
		eventually(t, "the reader is back", func() bool { return len(leader.Members()) == 3 })
		c.checkReadsDuring(c.awaitReadable)
	})
	runFar(t, "across a change of leader", 3, func(t *testing.T, c *farCluster) {
		c.Delay(c.writer, c.reader, farDelay)
		c.Stop(c.reader)
		reader, writer := c.Start(c.reader).Cache, c.Node(c.writer).Cache
		c.checkReadsDuring(func() {
			eventually(t, "the reader has joined", func() bool { return reader.Stats().Leader != "" })
			ok(t, writer.Cluster().TransferLeadership(ctx, writer.Stats().NodeID))
			c.awaitReadable()
		})
	})
	runFar(t, "after a recovery", 5, func(t *testing.T, c *farCluster) {
		c.Delay(c.writer, c.reader, farDelay)
		reader, writer := c.Node(c.reader).Cache, c.Node(c.writer).Cache
		id := reader.Stats().NodeID
		for _, n := range c.Nodes() {
			if n.Name != c.reader && n.Name != c.writer {
				c.Kill(n.Name)
			}
		}
		time.Sleep(10 * time.Second)
		ok(t, writer.Cluster().Recover(ctx))
		ok(t, writer.Readable())
		eventually(t, "the reader has a new ID", func() bool { return reader.Stats().NodeID != id })
		c.checkReadsDuring(c.awaitReadable)

		ok(t, reader.WaitReady(ctx))
		ok(t, reader.Cluster().TransferLeadership(ctx, reader.Stats().NodeID))
		c.reader, c.writer = c.writer, c.reader
		c.wantReaderAwaited()
	}, imdgotest.WithDataDirs(t.TempDir()))
	runFar(t, "after its check-out", 3, func(_ *testing.T, c *farCluster) {
		c.wantReaderAwaited()
		c.checkReadsDuring(func() { c.Stop(c.reader) })
	})
}

// A starting node works as a local cache, which no invalidation waits for.
func TestValuesLoadedWhileStartingAreInvalidated(t *testing.T) {
	t.Parallel()
	runFar(t, "once the node is readable", 3, func(t *testing.T, c *farCluster) {
		c.Stop(c.reader)
		cache := c.Start(c.reader).Cache
		reader, writer := c.on(c.reader), c.on(c.writer)
		keys := manyKeys("k", 200)
		var loads sync.WaitGroup
		defer loads.Wait()
		for n := 0; cache.Readable() != nil; n++ {
			key := keys[n]
			var row atomic.Int64
			load := func(ctx context.Context, key string) (int, error) { return loadValue(int(row.Load()))(ctx, key) }
			loads.Go(func() { _, _ = reader.GetOrLoad(ctxWithin(2*queryTime), key, load) })
			loads.Go(func() {
				time.Sleep(queryTime * 3 / 2)
				row.Store(1)
				ok(t, writer.Invalidate(ctx, key))
				c.awaitReadable()
				wantResults(t, result(reader.GetOrLoad(ctx, key, load)), "1 <nil>")
			})
			time.Sleep(farDelay)
		}
	})
}

func TestStartingMemberSeesItsOwnCalls(t *testing.T) {
	t.Parallel()
	for name, call := range map[string]func(*imdgo.Map[string, int]) error{
		"a write": func(m *imdgo.Map[string, int]) error { return m.Set(ctx, "first", 0) },
		"a linearizable read": func(m *imdgo.Map[string, int]) error {
			_, err := m.GetEntry(ctx, "first", imdgo.Linearizable)
			return err
		},
		"an aborted Update": func(m *imdgo.Map[string, int]) error {
			aborted := errors.New("aborted")
			_, err := m.Update(ctx, "first", func(int, bool) (int, error) { return 0, aborted })
			if errors.Is(err, aborted) {
				return nil
			}
			return err
		},
		"the start of a watch": func(m *imdgo.Map[string, int]) error {
			for _, err := range m.Watch(ctx) {
				return err
			}
			return nil
		},
	} {
		runFar(t, name, 3, func(t *testing.T, c *farCluster) {
			c.Stop(c.reader)
			c.Start(c.reader)
			m := c.on(c.reader)
			ok(t, call(m))
			wantResults(t, result(m.Get("first")), "0 true")
			c.wantReaderAwaited()
		})
	}
}

// The survivor of a pair recovers, and loses its new peer before it can check in. Its service must stay up.
func TestSurvivorWithoutCheckInIsReadableDuringOutage(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := newDeployment(t, 2)
		survivor := d.Node(pod(1)).Cache
		ok(t, survivor.Set("k", "v"))
		id := survivor.Stats().NodeID
		d.Delay(pod(1), pod(2), 20*time.Millisecond)
		d.Kill(pod(2))
		d.Start(pod(2))
		eventually(t, "the survivor recovers", func() bool { return survivor.Stats().NodeID != id })
		d.Isolate(pod(2))
		defer d.Heal()
		time.Sleep(5 * time.Second)
		ok(t, survivor.Readable())
		wantGet(t, "k", "v", d.Node(pod(1)))
	})
}

func TestStartingMemberDelaysNoCall(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	test := func(leave, comeBack func(*farCluster), limit time.Duration) func(*testing.T, *farCluster) {
		return func(t *testing.T, c *farCluster) {
			c.Delay(c.leader, c.reader, time.Millisecond)
			leave(c)
			c.Net().LimitBandwidth(c.reader, 0, 1<<20)
			other := mapOn[[]byte](t, c.Cluster, c.writer, "other")
			for _, key := range manyKeys("", 16) { // two seconds at that bandwidth
				ok(t, other.Set(ctx, key, make([]byte, 128<<10)))
			}
			m := c.on(c.writer)
			comeBack(c)
			stop := callAtRate(50, func() error { return m.Invalidate(ctx, "k") })
			c.awaitReadable()
			atMost(t, "the slowest invalidation", stop().percentile(100), limit)
		}
	}
	const usual, busyRoundTrip = 10 * time.Millisecond, 400 * time.Millisecond
	stop := func(c *farCluster) { c.Stop(c.reader) }
	kill := func(c *farCluster) { c.Kill(c.reader) }
	start := func(c *farCluster) { c.Start(c.reader) }
	runFar(t, "a new process", 3, test(stop, start, usual))
	runFar(t, "a new ID", 3, test((*farCluster).removeReader, func(*farCluster) {}, usual))
	runFar(t, "a data directory after Close", 3, test(stop, start, usual), imdgotest.WithDataDirs(t.TempDir()))
	runFar(t, "a data directory after a crash", 3, test(kill, start, busyRoundTrip),
		imdgotest.WithDataDirs(t.TempDir()))
}

func TestRollingRestartDelaysNoInvalidation(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t, 4, 32<<20)
		f.fill(8<<20, 16<<10)
		f.setLinks(time.Millisecond, 0)
		caller := f.instances[3]
		stop := callAtRate(100, func() error { return caller.m.Invalidate(ctx, -1) })
		for _, old := range f.instances[:3] {
			added := f.start(1)[0]
			f.Net().LimitBandwidth(added.Name, 0, 4<<20) // the snapshot takes two seconds
			ok(t, added.Cache.WaitReady(ctxWithin(time.Minute)))
			f.Net().LimitBandwidth(added.Name, 0, 0)
			f.Stop(old.Name)
			time.Sleep(time.Second)
		}
		calls := stop()
		t.Log(calls)
		atMost(t, "the 99th percentile", calls.percentile(99), 20*time.Millisecond)
	})
}
