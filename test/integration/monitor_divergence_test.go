package integration

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	metrics "github.com/armon/go-metrics"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
	"github.com/inelpandzic/imdgo/monitor"
)

// mainLoopHook is a metrics sink that suspends the leader's Raft main loop, as the scheduler might. It
// works because that loop emits a metric once a second, between receiving an event and handling it.
type mainLoopHook struct {
	metrics.BlackholeSink
	last   atomic.Pointer[time.Time]     // when the metric was last emitted
	resume atomic.Pointer[chan struct{}] // if set, the next metric blocks until it is closed
}

func (h *mainLoopHook) AddSampleWithLabels(key []string, _ float32, _ []metrics.Label) {
	if key[len(key)-1] != "saturation" || !bytes.Contains(debug.Stack(), []byte(".leaderLoop(")) {
		return
	}
	now := time.Now()
	h.last.Store(&now)
	if resume := h.resume.Swap(nil); resume != nil {
		<-*resume
	}
}

// hashicorp/raft#695: the leader is suspended after Raft has accepted a batch and before it reads its
// term. If a heartbeat of the next leader changed the term in between, Raft would log the batch under
// that term, at an index at which the next leader holds a different entry.
//
// The test is not parallel, because Raft's metrics are global.
func TestHeartbeatOvertakesBatch(t *testing.T) {
	hook := new(mainLoopHook)
	_, err := metrics.NewGlobal(&metrics.Config{FilterDefault: true}, hook)
	ok(t, err)
	defer func() {
		_, err := metrics.NewGlobal(new(metrics.Config), new(metrics.BlackholeSink))
		ok(t, err)
	}()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		old, other := c.Leader(), c.Followers()[0]
		onOld, onOther := mapOn[string](t, c, old.Name, "locks"), mapOn[string](t, c, other.Name, "locks")
		ok(t, onOld.Set(ctx, "other", ""))
		time.Sleep(3 * time.Second)
		time.Sleep(time.Until(hook.last.Load().Add(time.Second))) // the next event emits the metric

		resume, first := make(chan struct{}), make(chan bool)
		hook.resume.Store(&resume)
		go func() {
			_, stored, _ := onOld.SetIfAbsent(ctx, "job", "first") // a timeout is fine
			first <- stored
		}()
		synctest.Wait()
		c.Isolate(old.Name)
		_, second, err := onOther.SetIfAbsent(ctx, "job", "second")
		ok(t, err)
		c.Heal()
		// Heartbeats arrive now. Only the main loop may adopt their term.
		for i := 0; i < 200 && old.Cache.Stats().Term != other.Cache.Stats().Term; i++ {
			time.Sleep(10 * time.Millisecond)
		}
		close(resume)

		if <-first && second {
			t.Error("SetIfAbsent returned true on two nodes, want one")
		}
		for _, m := range []*imdgo.Map[string, string]{onOld, onOther} {
			if e, err := m.GetEntry(ctx, "job", imdgo.Linearizable); err != nil || e.Value != "second" {
				t.Errorf("a linearizable read returned %q, %v, want the second value", e.Value, err)
			}
		}
	})
}

// A node on a corruptingNetwork receives corruptValue in place of originalValue.
const originalValue, corruptValue = "the original value", "the corrupt value!"

type corruptingNetwork struct{ imdgo.Network }

func (n corruptingNetwork) Listen(addr string) (net.Listener, error) {
	l, err := n.Network.Listen(addr)
	return corruptingListener{l}, err
}

func (n corruptingNetwork) Dial(ctx context.Context, addr string) (net.Conn, error) {
	c, err := n.Network.Dial(ctx, addr)
	return corruptingConn{c}, err
}

type corruptingListener struct{ net.Listener }

func (l corruptingListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	return corruptingConn{c}, err
}

type corruptingConn struct{ net.Conn }

func (c corruptingConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	copy(b, bytes.ReplaceAll(b[:n], []byte(originalValue), []byte(corruptValue)))
	return n, err
}

// corruptingCluster starts three nodes. It also returns the follower that is on a corruptingNetwork.
func corruptingCluster(t *testing.T, opts ...imdgo.Option) (*imdgotest.Cluster, *imdgotest.Node) {
	c := imdgotest.NewCluster(t, 3, imdgotest.WithManualStart(), imdgotest.WithCacheOptions(opts...))
	c.Start("n1")
	c.Start("n2")
	c.WaitReady()
	n := c.Start("n3", imdgo.WithNetwork(corruptingNetwork{c.Net().Node("n3")}))
	c.WaitReady()
	return c, n
}

func divergences(n *imdgotest.Node) []monitor.Problem {
	return slices.DeleteFunc(n.Cache.Cluster().Problems(), func(p monitor.Problem) bool {
		return p.Name != "replicas_diverged"
	})
}

// wantDivergence waits until all nodes report that the outlier's replica differs from the others. The
// argument data names what has diverged, such as "the replicated maps".
func wantDivergence(t *testing.T, c *imdgotest.Cluster, data string, outlier *imdgotest.Node) {
	t.Helper()
	for _, n := range c.Nodes() {
		imdgotest.Eventually(t, 10*time.Second, func() error {
			got, want := divergences(n), fmt.Sprintf("%s on %s versus ", data, outlier.Cache.Stats().NodeID)
			if len(got) != 1 || !got[0].Severe || !strings.Contains(got[0].Text, want) ||
				slices.ContainsFunc(c.Nodes(), func(n *imdgotest.Node) bool {
					return !strings.Contains(got[0].Text, n.Cache.Stats().NodeID)
				}) {
				return fmt.Errorf("%s reports %v, want a severe problem with %q and all nodes", n.Name, got, want)
			}
			return nil
		})
	}
}

// keepWriting calls write every 50 ms until stop is called.
func keepWriting(write func(key string)) (stop func()) {
	var done atomic.Bool
	var writer sync.WaitGroup
	writer.Go(func() {
		for i := 0; !done.Load(); i++ {
			write(fmt.Sprint(i % 100))
			time.Sleep(50 * time.Millisecond)
		}
	})
	return func() { done.Store(true); writer.Wait() }
}

func TestDivergenceIsReportedUntilTheReplicaIsReplaced(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		log := new(lockedBuffer)
		c, outlier := corruptingCluster(t, imdgo.WithLogger(slog.New(slog.NewTextHandler(log, nil))))
		ok(t, c.Leader().Cache.Set("key", "intact"))
		ok(t, c.Leader().Cache.Set("key", originalValue))
		wantDivergence(t, c, "the replicated maps", outlier)
		time.Sleep(5 * time.Second)
		if n := log.count("event=replicas_diverged"); n != 1 {
			t.Errorf("the divergence was logged %d times, want once", n)
		}
		wantGet(t, "key", corruptValue, outlier) // nothing is discarded

		ok(t, c.Leader().Cache.Cluster().TransferLeadership(ctx, outlier.Cache.Stats().NodeID))
		time.Sleep(5 * time.Second)
		wantDivergence(t, c, "the replicated maps", outlier) // the leader is not assumed to be right

		c.Stop(outlier.Name)
		c.Start(outlier.Name)
		c.WaitReady()
		time.Sleep(5 * time.Second)
		for _, n := range c.Nodes() {
			if got := divergences(n); len(got) > 0 {
				t.Errorf("after the restart, %s reports %v", n.Name, got)
			}
		}
		wantGet(t, "key", originalValue, c.Nodes()...)
	})
}

// The corrupt replica lags, so it rarely reports the same last index as the others.
func TestDivergenceIsReportedDuringWrites(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, outlier := corruptingCluster(t)
		leader := c.Leader()
		c.Net().DelayOneWay(leader.Name, outlier.Name, 230*time.Millisecond)
		stop := keepWriting(func(key string) {
			if err := leader.Cache.Set(key, "intact"); err != nil {
				t.Error(err)
			}
		})
		defer c.Kill(outlier.Name) // the final comparison of the replicas would fail
		defer stop()
		time.Sleep(time.Second)
		ok(t, leader.Cache.Set("key", originalValue))
		wantDivergence(t, c, "the replicated maps", outlier)
		for range 100 {
			time.Sleep(100 * time.Millisecond)
			if len(divergences(leader)) == 0 {
				t.Fatal("the problem has disappeared")
			}
		}
	})
}

func TestDivergenceOfPartitionIsReported(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, outlier := corruptingCluster(t, imdgo.WithReplicationFactor(3))
		m := openPartitioned[string](t, c.Leader().Cache, "m")
		ok(t, m.Set(ctx, "key", "intact"))
		time.Sleep(5 * time.Second) // all replicas are in place
		// The leader of a partition would replicate the corrupt value to all nodes.
		for i := 0; len(divergences(outlier)) == 0 && i < 20; i++ {
			ok(t, m.Set(ctx, fmt.Sprint(i), originalValue))
			time.Sleep(4 * time.Second)
		}
		got := divergences(outlier)
		if len(got) != 1 {
			t.Fatalf("the problems are %v, want one divergence", got)
		}
		wantDivergence(t, c, regexp.MustCompile(`partition \d+`).FindString(got[0].Text), outlier)
	})
}

// The checksum survives everything that replaces a replica or its log.
func TestEqualReplicasAreNeverReportedAsDiverged(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	for _, durable := range []bool{false, true} {
		t.Run(fmt.Sprint("durable=", durable), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				log, dir := new(lockedBuffer), t.TempDir()
				opts := []imdgotest.Option{imdgotest.WithCacheOptions(imdgo.WithMemoryBytes(16<<20),
					imdgo.WithLogger(slog.New(slog.NewTextHandler(log, nil))))}
				if durable {
					opts = append(opts, imdgotest.WithDataDirs(dir))
				}
				c := imdgotest.NewCluster(t, 3, opts...)
				write := func() {
					t.Helper()
					cache := c.Node("n1").Cache
					replicated, parts := open[int, []byte](t, cache, "r"), openPartitioned[[]byte](t, cache, "p")
					for i := range 50 {
						ok(t, replicated.Set(ctx, i%5, make([]byte, 100_000))) // the log is compacted
						ok(t, parts.Set(ctx, fmt.Sprint(i), make([]byte, 1000)))
						time.Sleep(200 * time.Millisecond)
					}
				}
				write()

				c.Kill("n3") // its partitions start new epochs, and it needs a snapshot later
				time.Sleep(10 * time.Second)
				write()
				c.Start("n3")
				c.WaitReady()
				write()

				c.Kill("n2")
				c.Kill("n3")
				time.Sleep(10 * time.Second)
				ok(t, c.Node("n1").Cache.Cluster().Recover(ctx))
				for _, name := range []string{"n2", "n3"} {
					ok(t, os.RemoveAll(filepath.Join(dir, name)))
					c.Start(name)
				}
				c.WaitReady()
				time.Sleep(time.Minute) // lost partitions restart
				write()

				if log.count("event=snapshot_installed") == 0 || log.count("event=replicas_diverged") > 0 {
					t.Errorf("want snapshots and no divergence in the log:\n%s", log)
				}
			})
		})
	}
}
