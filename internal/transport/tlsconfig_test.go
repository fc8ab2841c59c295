package transport_test

import (
	"crypto/tls"
	"crypto/x509"
	"strings"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo/internal/testutil/testca"
	"github.com/inelpandzic/imdgo/internal/transport"
)

// weakenConfig weakens c to the settings of a typical web server.
func weakenConfig(c *tls.Config) *tls.Config {
	c.ClientAuth, c.MinVersion = tls.NoClientCert, tls.VersionTLS10
	return c
}

// The port requires a client certificate and TLS 1.3, regardless of the user's configuration, including one
// returned by GetConfigForClient.
func TestLaxConfigIsHardened(t *testing.T) {
	ca := testca.New("cluster")
	chosen := weakenConfig(ca.Config(loopback))
	chosen.RootCAs, chosen.MaxVersion = nil, tls.VersionTLS12
	withCallback := weakenConfig(ca.Config(loopback))
	withCallback.GetConfigForClient = func(*tls.ClientHelloInfo) (*tls.Config, error) { return chosen, nil }
	for name, config := range map[string]*tls.Config{"one configuration": weakenConfig(ca.Config(loopback)),
		"GetConfigForClient": withCallback} {
		t.Run(name, func(t *testing.T) {
			p, addr := open(t, transport.Config{TLS: newTLS(t, config)})
			for client, changed := range map[string]func(*tls.Config){
				"without a certificate": func(c *tls.Config) { c.Certificates = nil },
				"with TLS 1.2":          func(c *tls.Config) { c.MaxVersion = tls.VersionTLS12 },
			} {
				c := ca.Config(loopback)
				c.ServerName = loopback
				changed(c)
				if _, err := tls.Client(rawDial(t, transport.TCP{}, addr), c).Read(make([]byte, 1)); err == nil {
					t.Errorf("a client %s is admitted", client)
				}
			}
			eventually(t, "both clients are counted", func() bool { n, _ := p.TLSRejections(); return n == 2 })
			if err := talk(t, openDialer(t, transport.Config{TLS: newTLS(t, ca.Config(loopback))}), addr); err != nil {
				t.Error(err)
			}
			if config.ClientAuth != tls.NoClientCert || chosen.MaxVersion != tls.VersionTLS12 {
				t.Error("the user's configuration has changed")
			}
		})
	}
}

// A client certificate need not match the node's address if client certificates have a separate CA.
func TestSeparateCAForDialingNodes(t *testing.T) {
	servers, clients := testca.New("servers"), testca.New("clients")
	config := func(client tls.Certificate) *transport.TLS {
		c := servers.Config(loopback)
		c.ClientCAs = testca.Pool(clients)
		c.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &client, nil }
		return newTLS(t, c)
	}
	_, addr := openVerifying(t, transport.Config{TLS: config(clients.Issue())})
	if err := talk(t, openDialer(t, transport.Config{TLS: config(clients.Issue())}), addr); err != nil {
		t.Error(err)
	}
	if err := talk(t, openDialer(t, transport.Config{TLS: config(servers.Issue(loopback))}), addr); err == nil {
		t.Error("admitted a client with a certificate from the server CA")
	}
}

// If tls.Config.ServerName is set, all certificates are checked against it. Otherwise the expected name
// depends on the node's address.
func TestNameInCertificate(t *testing.T) {
	ca := testca.New("cluster")
	shared := ca.Config("cache.internal")
	shared.ServerName = "cache.internal"
	discovered := newTLS(t, ca.Config("found.internal"))
	discovered.ServerName = func(string) string { return "found.internal" }
	for name, secure := range map[string]*transport.TLS{"ServerName": newTLS(t, shared),
		"a name for each address": discovered} {
		p, addr := openVerifying(t, transport.Config{TLS: secure})
		dialer := openDialer(t, transport.Config{TLS: secure})
		if err := talk(t, dialer, addr); err != nil {
			t.Errorf("%s: %v", name, err)
		}
		wantNoTLSRejections(t, p, dialer)
	}
}

// The static certificates have expired, and the callbacks return fresh ones.
func TestCertificateFunctionsReplaceCertificates(t *testing.T) {
	ca := testca.New("cluster")
	config := func() *transport.TLS {
		c, current := ca.Config(loopback), ca.Issue(loopback)
		c.Certificates[0] = ca.IssueUntil(time.Now().Add(-time.Minute), loopback)
		c.GetCertificate = func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return &current, nil }
		c.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &current, nil }
		return newTLS(t, c)
	}
	_, addr := openVerifying(t, transport.Config{TLS: config()})
	if err := talk(t, openDialer(t, transport.Config{TLS: config()}), addr); err != nil {
		t.Error(err)
	}
}

// AppendCertsFromPEM adds nothing from a file that an editor has saved with a byte order mark.
func TestEmptyPoolOfCAsIsRejected(t *testing.T) {
	c := testca.New("cluster").Config(loopback)
	c.RootCAs = x509.NewCertPool()
	_, err := transport.NewTLS(c)
	if err == nil || !strings.Contains(err.Error(), "byte order mark") {
		t.Errorf("NewTLS() = %v, want an error that names the likely cause", err)
	}
}
