package transport_test

import (
	"bytes"
	"crypto/ed25519"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"math/big"
	"net"
	"net/url"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/inelpandzic/imdgo/internal/testutil/testca"
	"github.com/inelpandzic/imdgo/internal/transport"
)

const loopback = "127.0.0.1"

func newTLS(t *testing.T, c *tls.Config) *transport.TLS {
	t.Helper()
	secure, err := transport.NewTLS(c)
	if err != nil {
		t.Fatal(err)
	}
	return secure
}

// openVerifying opens a port that verifies the addresses of inbound connections.
func openVerifying(t *testing.T, cfg transport.Config) (p *transport.Port, addr string) {
	t.Helper()
	cfg.Serve = func(info transport.ConnInfo, c net.Conn) {
		if p.Verify(c, loopback+":6701") == nil {
			echo(info, c)
		}
	}
	p, addr = open(t, cfg)
	return p, addr
}

// talk dials a node, and returns nil if it echoes a message.
func talk(t *testing.T, dialer *transport.Port, addr string) error {
	t.Helper()
	c, _, err := dialer.Dial(testContext(t), addr, transport.PurposeRPC, bob)
	if err != nil {
		return err
	}
	defer c.Close()
	_ = c.SetDeadline(time.Now().Add(testTimeout))
	if _, err := c.Write([]byte("hello")); err != nil {
		return err
	}
	_, err = io.ReadFull(c, make([]byte, 5))
	return err
}

func wantNoTLSRejections(t *testing.T, ports ...*transport.Port) {
	t.Helper()
	for _, p := range ports {
		if n, reason := p.TLSRejections(); n != 0 || reason != nil {
			t.Errorf("got %d TLS rejections (latest: %v), want 0", n, reason)
		}
	}
}

func TestTLSConnectsNodes(t *testing.T) {
	ca := testca.New("cluster")
	roots := ca.Config(loopback)
	clients := ca.Config(loopback)
	clients.RootCAs, clients.ClientCAs = nil, roots.RootCAs
	for name, config := range map[string]*tls.Config{"RootCAs": roots, "ClientCAs": clients} {
		p, addr := openVerifying(t, transport.Config{TLS: newTLS(t, config)})
		dialer := openDialer(t, transport.Config{TLS: newTLS(t, config)})
		if err := talk(t, dialer, addr); err != nil {
			t.Errorf("with %s: %v", name, err)
		}
		wantNoTLSRejections(t, p, dialer)
	}
}

// A node with unacceptable TLS settings must be rejected, whichever side dials.
func TestTLSRejectsNodes(t *testing.T) {
	ca := testca.New("cluster")
	for name, test := range map[string]struct {
		certificate tls.Certificate
		reason      string
	}{
		"no TLS":                      {reason: "only one of the two nodes uses TLS"},
		"an expired certificate":      {ca.IssueUntil(time.Now().Add(-time.Minute), loopback), "expired"},
		"a certificate of another CA": {testca.New("cluster").Issue(loopback), "unknown authority"},
		"wrong name":                  {ca.Issue("elsewhere", "127.0.0.2"), "not " + loopback},
		"no name":                     {ca.Issue(), "IP SANs"},
	} {
		var other transport.Config
		if test.certificate.Leaf != nil {
			other.TLS = newTLS(t, &tls.Config{
				RootCAs:      testca.Pool(ca),
				Certificates: []tls.Certificate{test.certificate},
			})
		}
		member := transport.Config{TLS: newTLS(t, ca.Config(loopback))}
		check := func(t *testing.T, err error, member *transport.Port) {
			if err == nil {
				t.Fatal("the connection was accepted")
			}
			eventually(t, "the member counts the connection", func() bool {
				n,
					_ := member.TLSRejections()
				return n == 1
			})
			if _, reason := member.TLSRejections(); !strings.Contains(fmt.Sprint(reason), test.reason) {
				t.Errorf("rejection reason is %v, want %q", reason, test.reason)
			}
		}
		t.Run(name+" dials", func(t *testing.T) {
			p, addr := openVerifying(t, member)
			check(t, talk(t, openDialer(t, other), addr), p)
		})
		t.Run(name+" is dialed", func(t *testing.T) {
			_, addr := openVerifying(t, other)
			p := openDialer(t, member)
			check(t, talk(t, p, addr), p)
		})
	}
}

// The rejected node must report the reason too, because an operator checks its log first.
func TestRejectedNodeKnowsReason(t *testing.T) {
	ca := testca.New("cluster")
	_, addr := open(t, transport.Config{TLS: newTLS(t, ca.Config(loopback))})
	dialer := openDialer(t, transport.Config{TLS: newTLS(t, &tls.Config{RootCAs: testca.Pool(ca),
		Certificates: []tls.Certificate{ca.IssueUntil(time.Now().Add(-time.Minute), loopback)}})})
	if err := talk(t, dialer, addr); err == nil || !strings.Contains(err.Error(), "expired certificate") {
		t.Errorf("Dial returned %v, want an expired certificate error", err)
	}
	if n, reason := dialer.TLSRejections(); n != 1 || reason == nil {
		t.Errorf("got %d TLS rejections (latest: %v), want 1 with a reason", n, reason)
	}
}

// TLS reports a certificate that is not valid yet as expired.
func TestCertificateThatIsNotValidYet(t *testing.T) {
	ca := testca.New("cluster")
	right, slow := ca.Config(loopback), ca.Config(loopback)
	slow.Time = func() time.Time { return time.Now().Add(-2 * time.Hour) }
	const want = "expired or not yet valid: check for clock skew"
	for _, pair := range [][2]*tls.Config{{right, slow}, {slow, right}} {
		p, addr := open(t, transport.Config{TLS: newTLS(t, pair[0])})
		err := talk(t, openDialer(t, transport.Config{TLS: newTLS(t, pair[1])}), addr)
		eventually(t, "the node counts the connection", func() bool { n, _ := p.TLSRejections(); return n == 1 })
		if _, reason := p.TLSRejections(); strings.Count(fmt.Sprint(err, reason), want) != 2 {
			t.Errorf("dialer error %q, acceptor error %q; want both to mention the clocks", err, reason)
		}
	}
}

// A node without TLS keeps redialing, which must not flood the log.
func TestRejectionIsLoggedOnceAMinute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var mem memory
		listener, _ := mem.Listen("alice")
		var log bytes.Buffer // read only after the port is closed
		p, addr := open(t, transport.Config{
			Network:  &mem,
			Listener: listener,
			TLS:      newTLS(t, testca.New("cluster").Config("alice")),
			Logger:   hclog.New(&hclog.LoggerOptions{Output: &log, Level: hclog.Warn}),
		})
		dialer := openDialer(t, transport.Config{Network: &mem})
		for range 30 {
			if talk(t, dialer, addr) == nil {
				t.Error("a node without TLS is admitted")
			}
			time.Sleep(100 * time.Millisecond)
		}
		if n, _ := p.TLSRejections(); n != 30 {
			t.Errorf("counted %d rejections, want 30", n)
		}
		time.Sleep(2 * time.Minute)
		if talk(t, dialer, addr) == nil {
			t.Error("a node without TLS is admitted")
		}
		time.Sleep(2 * time.Minute)
		if _, reason := p.TLSRejections(); reason != nil {
			t.Errorf("an old rejection is still reported: %v", reason)
		}
		_ = p.Close()
		if n := strings.Count(log.String(), "WARN"); n != 2 {
			t.Errorf("%d warnings, want 2 (one initially, one after two minutes):\n%s", n, &log)
		}
	})
}

// A load balancer's health checks open connections and close them again. They must not count as TLS
// rejections.
func TestClosedConnectionIsNotARejection(t *testing.T) {
	p, addr := open(t, transport.Config{TLS: newTLS(t, testca.New("cluster").Config(loopback))})
	for _, sent := range []string{"", "\x16\x03\x01"} {
		c := rawDial(t, transport.TCP{}, addr)
		_, _ = c.Write([]byte(sent))
		_ = c.(*net.TCPConn).CloseWrite()
		wantClosed(t, c)
	}
	wantNoTLSRejections(t, p)
}

// The peer reads nothing, so sending close_notify would block.
func TestCloseDoesNotWaitForTLS(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var mem memory
		listener, _ := mem.Listen("alice")
		ca := testca.New("cluster")
		_, addr := open(t, transport.Config{
			Network:  &mem,
			Listener: listener,
			TLS:      newTLS(t, ca.Config("alice")),
			Serve: func(transport.ConnInfo, net.Conn) {
				time.Sleep(time.Hour)
			},
		})
		c := mustDial(t, openDialer(t, transport.Config{
			Network: &mem,
			TLS:     newTLS(t, ca.Config("bob")),
		}), addr, transport.PurposeRPC)
		start := time.Now()
		_ = c.Close()
		if took := time.Since(start); took != 0 {
			t.Errorf("Close took %v, want no delay", took)
		}
	})
}

func TestTLSHandshakeTimesOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var mem memory
		listener, _ := mem.Listen("alice")
		_, addr := open(t, transport.Config{
			Network:  &mem,
			Listener: listener,
			TLS:      newTLS(t, testca.New("cluster").Config("alice")),
		})
		start := time.Now()
		c := rawDial(t, &mem, addr)
		if _, err := c.Write([]byte{22, 3, 1, 1, 0}); err != nil { // the start of a ClientHello
			t.Fatal(err)
		}
		wantClosed(t, c)
		if took := time.Since(start); took != transport.DefaultHandshakeTimeout {
			t.Errorf("closed after %v, want DefaultHandshakeTimeout", took)
		}
	})
}

// A node with a valid certificate claims another node's address. The warning must name the host that the node
// connects from. Otherwise the node could flood the log with one warning per invented address.
func TestWarningNamesRemoteHostNotClaimedAddress(t *testing.T) {
	ca := testca.New("cluster")
	var log bytes.Buffer // read only after the port is closed
	var p *transport.Port
	p, addr := open(t, transport.Config{
		TLS:    newTLS(t, ca.Config(loopback)),
		Logger: hclog.New(&hclog.LoggerOptions{Output: &log, Level: hclog.Warn}),
		Serve: func(_ transport.ConnInfo, c net.Conn) {
			defer c.Close()
			for i := range 5 {
				if p.Verify(c, fmt.Sprintf("other-%d:6701", i)) == nil {
					t.Error("Verify accepted an address that is not in the certificate")
				}
			}
		},
	})
	_ = talk(t, openDialer(t, transport.Config{TLS: newTLS(t, ca.Config(loopback))}), addr)
	eventually(t, "the claims are rejected", func() bool { n, _ := p.TLSRejections(); return n == 5 })
	_ = p.Close()
	if text := log.String(); strings.Count(text, "WARN") != 1 || !strings.Contains(text, "address="+loopback+" ") {
		t.Errorf("want one warning about %s:\n%s", loopback, text)
	}
}

// crypto/x509 quotes a name that it cannot parse.
func TestRejectionQuotesLittleOfACertificate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		key := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
		name := &url.URL{Opaque: strings.Repeat("\x01", 10_000)}
		template := &x509.Certificate{SerialNumber: big.NewInt(1), URIs: []*url.URL{name}}
		der, err := x509.CreateCertificate(nil, template, template, key.Public(), key)
		if err != nil {
			t.Fatal(err)
		}
		ca := testca.New("cluster")
		stranger := ca.Config("eve")
		stranger.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			return &tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}, nil
		}
		var mem memory
		listener, _ := mem.Listen("alice")
		p, addr := open(t, transport.Config{Network: &mem, Listener: listener, TLS: newTLS(t, ca.Config("alice"))})
		if talk(t, openDialer(t, transport.Config{Network: &mem, TLS: newTLS(t, stranger)}), addr) == nil {
			t.Fatal("the stranger is admitted")
		}
		synctest.Wait()
		_, reason := p.TLSRejections()
		if text := fmt.Sprint(reason); !strings.Contains(text, "cannot parse URI") || len(text) > 1000 {
			t.Errorf("the reason has %d bytes, want at most 1000 about the URI: %.200s", len(text), text)
		}
	})
}
