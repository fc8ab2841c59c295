package imdgo_test

import (
	"crypto/tls"
	"errors"
	"log"
	"os"
	"strings"
	"testing"

	"go.uber.org/goleak"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/internal/testutil/testca"
)

// New refuses a configuration with which the nodes could not check each other, and says what to
// change.
func TestNewRefusesInvalidTLS(t *testing.T) {
	defer goleak.VerifyNone(t, goleak.IgnoreCurrent())
	if _, err := imdgo.New(imdgo.WithTLS(nil)); !errors.Is(err, imdgo.ErrInvalid) {
		t.Errorf("a nil configuration: %v", err)
	}
	ca := testca.New("cluster")
	for name, test := range map[string]struct {
		change func(*tls.Config)
		quote  string
	}{
		"no CA":          {func(c *tls.Config) { c.RootCAs = nil }, "set RootCAs"},
		"no certificate": {func(c *tls.Config) { c.Certificates = nil }, "set Certificates"},
		"no client certificate": {func(c *tls.Config) { c.Certificates, c.GetCertificate = nil, certificate },
			"set GetClientCertificate"},
		"no check": {func(c *tls.Config) { c.InsecureSkipVerify = true }, "InsecureSkipVerify"},
		"TLS 1.2":  {func(c *tls.Config) { c.MaxVersion = tls.VersionTLS12 }, "MaxVersion TLS 1.2"},
	} {
		c := ca.Config("127.0.0.1")
		test.change(c)
		_, err := imdgo.New(imdgo.WithBindAddr("127.0.0.1:0"), imdgo.WithTLS(c))
		if !errors.Is(err, imdgo.ErrInvalid) || !strings.Contains(err.Error(), test.quote) {
			t.Errorf("%s: got error %v, want ErrInvalid that names %s", name, err, test.quote)
		}
	}
}

func certificate(*tls.ClientHelloInfo) (*tls.Certificate, error) { return nil, errors.New("unused") }

// certificateFiles returns a new directory with the certificates and the key of a node for an
// example.
func certificateFiles() string {
	dir, err := os.MkdirTemp("", "imdgo-certificates-")
	if err != nil {
		log.Fatal(err)
	}
	testca.New("cluster").WriteFiles(dir, "127.0.0.1")
	return dir
}
