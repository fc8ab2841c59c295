package integration

import (
	"context"
	"fmt"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
)

// throttledNetwork limits each accepted connection to 100 kB/s while on is set. Small messages,
// such as heartbeats, are not delayed.
type throttledNetwork struct {
	imdgo.Network
	on *atomic.Bool
}

type throttledListener struct {
	net.Listener
	on *atomic.Bool
}

type throttledConn struct {
	net.Conn
	on *atomic.Bool
}

func (n throttledNetwork) Listen(addr string) (net.Listener, error) {
	l, err := n.Network.Listen(addr)
	return throttledListener{l, n.on}, err
}

func (l throttledListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return throttledConn{c, l.on}, nil
}

func (c throttledConn) Read(b []byte) (int, error) {
	const chunk = 4096
	n, err := c.Conn.Read(b[:min(len(b), chunk)])
	if c.on.Load() && n == chunk {
		time.Sleep(40 * time.Millisecond)
	}
	return n, err
}

// throttledCluster starts three voters. n1 leads, and the returned switch throttles n3.
func throttledCluster(t *testing.T, budget int64) (*imdgotest.Cluster, *atomic.Bool) {
	c := imdgotest.NewCluster(t, 3, imdgotest.WithManualStart(),
		imdgotest.WithCacheOptions(imdgo.WithMemoryBytes(budget)))
	throttled := new(atomic.Bool)
	n1 := c.Start("n1")
	c.Start("n2")
	c.Net().Revive("n3")
	c.Start("n3", imdgo.WithNetwork(throttledNetwork{c.Net().Node("n3"), throttled}))
	c.WaitReady()
	ok(t, n1.Cache.Cluster().TransferLeadership(ctx, "n1"))
	return c, throttled
}

// clusterWithLaggingVoter returns a throttledCluster in which n3 is receiving a snapshot of the given
// number of values, at one value per second.
func clusterWithLaggingVoter(t *testing.T, values int) (*imdgotest.Cluster, *atomic.Bool) {
	c, throttled := throttledCluster(t, 32<<20)
	c.Isolate("n3")
	pages := open[string, []byte](t, c.Node("n1").Cache, "pages")
	for i := range 100 {
		ok(t, pages.Set(ctx, fmt.Sprint(i%values), make([]byte, 100_000)))
	}
	time.Sleep(20 * time.Second)
	throttled.Store(true)
	c.Heal()
	time.Sleep(3 * time.Second)
	return c, throttled
}

// hashicorp/raft#696: the transfer fails, but writes continue, even in this leader's later terms. The
// bubble exits only if no goroutine outlives Close.
func TestLeadershipTransferToLaggingVoter(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, throttled := clusterWithLaggingVoter(t, 100)
		n2 := c.Node("n2").Cache
		result := make(chan error, 1)
		go func() { result <- n2.Cluster().TransferLeadership(ctx, "n3") }()
		for len(result) == 0 {
			start := time.Now()
			ok(t, n2.Set("a", 1))
			if took := time.Since(start); took > 100*time.Millisecond {
				t.Errorf("a write took %v while the leader waited for n3", took)
			}
			time.Sleep(300 * time.Millisecond)
		}
		wantErr(t, <-result, imdgo.ErrTimeout)
		ok(t, n2.Set("a", 2))

		// n1 loses leadership while it sends the snapshot, and is reelected later.
		c.Isolate("n1")
		time.Sleep(30 * time.Second)
		throttled.Store(false)
		c.Heal()
		time.Sleep(15 * time.Second)
		ok(t, n2.Cluster().TransferLeadership(ctx, "n1"))
		ok(t, n2.Set("a", 3))
		ok(t, n2.Cluster().TransferLeadership(ctx, "n3"))
	})
}

// Nothing commits until a slow follower has received its data. The leader must not step down,
// because another leader would have to restart the transfer.
func TestLeaderStaysWhileItsQuorumReceivesData(t *testing.T) {
	t.Parallel()
	for name, setUp := range map[string]func(*testing.T) (c *imdgotest.Cluster, valueSize int){
		"snapshot": func(t *testing.T) (*imdgotest.Cluster, int) {
			c, _ := clusterWithLaggingVoter(t, 20)
			return c, 1
		},
		"large entry": func(t *testing.T) (*imdgotest.Cluster, int) {
			c, throttled := throttledCluster(t, 256<<20)
			throttled.Store(true)
			return c, 1_000_000
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, size := setUp(t)
				n1 := c.Node("n1").Cache
				term, start := n1.Stats().Term, time.Now()
				c.Kill("n2")
				limited, cancel := context.WithTimeout(ctx, 30*time.Second)
				defer cancel()
				ok(t, open[string, []byte](t, n1, "pages").Set(limited, "a", make([]byte, size)))
				if took, now := time.Since(start), n1.Stats().Term; took < 8*time.Second || now != term {
					t.Errorf("the write took %v, and the term went from %d to %d; want over 8 s in one term",
						took, term, now)
				}
			})
		})
	}
}
