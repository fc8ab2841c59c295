package integration

import (
	"crypto/tls"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/testutil/testca"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// wantNoTLSRejections checks that no TLS handshake has failed.
func wantNoTLSRejections(t *testing.T, nodes ...*imdgotest.Node) {
	t.Helper()
	for _, n := range nodes {
		if refused := n.Cache.Stats().RefusedConnections; refused != 0 {
			t.Errorf("%s: RefusedConnections = %d, want 0", n.Name, refused)
		}
	}
}

// breakConnections breaks the connections between all nodes.
func breakConnections(c *imdgotest.Cluster) {
	for _, pair := range [][2]string{{"n1", "n2"}, {"n1", "n3"}, {"n2", "n3"}} {
		c.Reset(pair[0], pair[1])
	}
}

// The connections between three nodes are reset continuously. A value of 1 MB is fragmented.
func TestTLSWithBrokenConnections(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3,
			imdgotest.WithCacheOptions(imdgo.WithTLS(testca.New("cluster").Config(threeNodes...))))
		var writers sync.WaitGroup
		for _, n := range c.Nodes() {
			counts := open[string, int](t, n.Cache, "counts")
			writers.Go(func() {
				last := imdgo.Version(0)
				for i := range 200 {
					now, stored, err := counts.SetIfVersion(ctx, n.Name, last, i)
					if !stored || err != nil {
						t.Errorf("write %d on %s: %v, %v", i, n.Name, stored, err)
						return
					}
					last = now
					time.Sleep(time.Millisecond)
				}
			})
		}
		for range 20 {
			breakConnections(c)
			time.Sleep(10 * time.Millisecond)
		}
		writers.Wait()
		ok(t, c.Node("n2").Cache.Set("large", make([]byte, 1_000_000)))
		c.Restart("n3")
		c.WaitReady()
		if large, _ := c.Node("n3").Cache.Get("large"); len(large.([]byte)) != 1_000_000 {
			t.Errorf("the restarted node has %d bytes of the large value", len(large.([]byte)))
		}
		wantNoTLSRejections(t, c.Nodes()...)
	})
}

// One of three members cannot authenticate, and the others bootstrap without it. n1 is the dialing side,
// and n3 the accepting side.
func TestTLSRejectsMember(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	for _, member := range []string{"n1", "n3"} {
		for name, test := range map[string]struct {
			options func(ca *testca.CA) []imdgo.Option
			reason  string
		}{
			"no TLS": {func(*testca.CA) []imdgo.Option { return nil },
				"only one of the two nodes uses TLS"},
			"expired certificate": {withCertificate(
				func(ca *testca.CA) tls.Certificate { return ca.IssueUntil(time.Now().Add(-time.Minute), member) }),
				"expired certificate"},
			"another CA": {withCertificate(func(ca *testca.CA) tls.Certificate {
				return testca.New("other").Issue(member)
			}), "unknown certificate authority"},
			"another name": {withCertificate(func(ca *testca.CA) tls.Certificate {
				return ca.Issue("n2")
			}), "bad certificate"},
		} {
			t.Run(name+" on "+member, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					ca := testca.New("cluster")
					c := imdgotest.NewCluster(t, 3, imdgotest.WithManualStart())
					rejected := c.Start(member, test.options(ca)...)
					var others []*imdgotest.Node
					for _, n := range threeNodes {
						if n != member {
							others = append(others, c.Start(n, imdgo.WithTLS(ca.Config(n))))
						}
					}
					ok(t, waitReady(c, 20*time.Second, others[0].Name, others[1].Name))
					ok(t, others[0].Cache.Set("k", "secret"))
					if err := waitReady(c, 5*time.Second, member); err == nil ||
						!strings.Contains(err.Error(), test.reason) {
						t.Errorf("WaitReady on the rejected node = %v, want the reason %q", err, test.reason)
					}
					wantGet(t, "k", nil, rejected)
					for _, n := range others {
						if n.Cache.Stats().RefusedConnections == 0 {
							t.Errorf("%s counts no refused connection", n.Name)
						}
					}
					c.Kill(member)
					c.Start(member, imdgo.WithTLS(ca.Config(member)))
					c.WaitReady()
				})
			})
		}
	}
}

// withCertificate returns the options of a node that trusts the cluster's CA and presents the given
// certificate.
func withCertificate(certificate func(*testca.CA) tls.Certificate) func(*testca.CA) []imdgo.Option {
	return func(ca *testca.CA) []imdgo.Option {
		return []imdgo.Option{imdgo.WithTLS(&tls.Config{
			RootCAs:      testca.Pool(ca),
			Certificates: []tls.Certificate{certificate(ca)},
		})}
	}
}

// rotatingCert is a certificate that can be replaced while its node runs.
type rotatingCert struct {
	atomic.Pointer[tls.Certificate]
}

func (r *rotatingCert) config(ca ...*testca.CA) *tls.Config {
	return &tls.Config{RootCAs: testca.Pool(ca...),
		GetCertificate:       func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return r.Load(), nil },
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return r.Load(), nil }}
}

func (r *rotatingCert) replace(c tls.Certificate) { r.Store(&c) }

// The certificates of all nodes expire. One node gets its new certificate too late.
func TestCertificatesAreReplacedWithoutRestart(t *testing.T) {
	longUnlessRace(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ca, certificates := testca.New("cluster"), make(map[string]*rotatingCert)
		c := imdgotest.NewCluster(t, 3, imdgotest.WithManualStart())
		for _, n := range threeNodes {
			certificates[n] = new(rotatingCert)
			certificates[n].replace(ca.IssueUntil(time.Now().Add(time.Minute), n))
			c.Start(n, imdgo.WithTLS(certificates[n].config(ca)))
		}
		c.WaitReady()
		certificates["n1"].replace(ca.Issue("n1"))
		certificates["n2"].replace(ca.Issue("n2"))
		time.Sleep(2 * time.Minute)
		wantNoTLSRejections(t, c.Nodes()...) // existing connections stay open
		breakConnections(c)
		ok(t, c.Node("n1").Cache.Set("k", "v"))
		eventually(t, "n3 is rejected", func() bool { return c.Node("n3").Cache.Stats().RefusedConnections > 0 })
		wantGet(t, "k", nil, c.Node("n3"))
		certificates["n3"].replace(ca.Issue("n3"))
		c.WaitReady()
		wantGet(t, "k", "v", c.Nodes()...)
	})
}

// writeDuring writes on n while f runs. No write may fail.
func writeDuring(t *testing.T, n *imdgotest.Node, f func()) {
	t.Helper()
	var done atomic.Bool
	var writer sync.WaitGroup
	writer.Go(func() {
		for i := 0; !done.Load(); i++ {
			if err := n.Cache.Set(fmt.Sprint(i%100), i); err != nil {
				t.Errorf("a write on %s failed: %v", n.Name, err)
			}
			time.Sleep(time.Millisecond)
		}
	})
	f()
	done.Store(true)
	writer.Wait()
}

// The steps follow docs/security.md.
func TestCAIsReplacedWithoutFailedWrite(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		old, next, certificates := testca.New("old"), testca.New("next"), make(map[string]*rotatingCert)
		c := imdgotest.NewCluster(t, 3, imdgotest.WithManualStart())
		for _, n := range threeNodes {
			certificates[n] = new(rotatingCert)
			certificates[n].replace(old.Issue(n))
			c.Start(n, imdgo.WithTLS(certificates[n].config(old)))
		}
		c.WaitReady()
		ok(t, c.Node("n1").Cache.Set("k", "v"))
		restartAll := func(trusted ...*testca.CA) {
			for i, n := range threeNodes {
				writeDuring(t, c.Node(threeNodes[(i+1)%3]), func() {
					c.Stop(n)
					c.Start(n, imdgo.WithTLS(certificates[n].config(trusted...)))
					c.WaitReady()
				})
			}
		}
		restartAll(old, next)
		for _, n := range threeNodes {
			certificates[n].replace(next.Issue(n))
		}
		restartAll(next)
		wantGet(t, "k", "v", c.Nodes()...)
		wantNoTLSRejections(t, c.Nodes()...)
	})
}

// A cluster with data directories enables TLS in a rolling restart.
func TestEnablingTLSInRunningCluster(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		c, ca := durableCluster(t, dir), testca.New("cluster")
		ok(t, c.Node("n1").Cache.Set("k", "v"))
		for _, n := range threeNodes {
			c.Stop(n)
			c.Start(n, imdgo.WithTLS(ca.Config(n)))
		}
		c.WaitReady()
		wantGet(t, "k", "v", c.Nodes()...)
	})
}

// Three nodes communicate over real loopback connections.
func TestTLSOverTCP(t *testing.T) {
	t.Parallel()
	ca := testca.New("cluster")
	members := []string{freeAddr(t, "127.0.0.1"), freeAddr(t, "127.0.0.1"), freeAddr(t, "127.0.0.1")}
	var caches []*imdgo.Cache
	for _, addr := range members {
		caches = append(caches, newSingleNode(t, imdgo.WithMembers(members...), imdgo.WithBindAddr(addr),
			imdgo.WithTLS(ca.Config("127.0.0.1"))))
	}
	for i, c := range caches {
		ok(t, c.WaitReady(ctx))
		ok(t, c.Set(fmt.Sprint(i), i))
	}
	for _, c := range caches {
		eventually(t, "each node has all entries", func() bool { return c.Count() == len(caches) })
	}
}
