package system

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"math/big"
	"net"
	"time"

	"github.com/inelpandzic/imdgo"
)

var imdgoTLSSystem = System{
	Name: "imdgo-tls", Title: "imdgo with TLS", Ports: 1, Open: openImdgoTLS, Module: "github.com/inelpandzic/imdgo",
	SkipReason:  neverSkip,
	Description: "as imdgo, with WithTLS: TLS 1.3, and a certificate on each side",
}

var imdgoSecretSystem = System{
	Name: "imdgo-secret", Title: "imdgo with a secret", Ports: 1, Module: "github.com/inelpandzic/imdgo",
	SkipReason: neverSkip,
	Open: func(p NodeConfig) (Node, error) {
		return openImdgoWith(p, imdgo.WithSecret("this secret is in the source, so it protects nothing"))
	},
	Description: "as imdgo, with WithSecret: TLS 1.3, and certificates that the nodes derive from the secret",
}

func openImdgoTLS(p NodeConfig) (Node, error) {
	certificate, err := sharedCertificate()
	if err != nil {
		return nil, err
	}
	trusted := x509.NewCertPool()
	trusted.AddCert(certificate.Leaf)
	return openImdgoWith(p, imdgo.WithTLS(&tls.Config{RootCAs: trusted, Certificates: []tls.Certificate{certificate}}))
}

// sharedCertificate returns the self-signed certificate that all nodes use. Its key has a fixed seed, so
// that separate processes generate the same one. It therefore provides no security.
func sharedCertificate() (tls.Certificate, error) {
	key := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	notBefore := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1),
		IPAddresses:  []net.IP{net.IPv4(127, 0, 0, 1)},
		NotBefore:    notBefore,
		NotAfter:     notBefore.AddDate(100, 0, 0),
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		return tls.Certificate{}, err
	}
	leaf, err := x509.ParseCertificate(der)
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key, Leaf: leaf}, err
}
