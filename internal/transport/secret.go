package transport

import (
	"crypto/ed25519"
	"crypto/pbkdf2"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"math/big"
	"strings"
	"time"
	"unicode/utf8"
)

const (
	// minSecret and minDifferent are the minimum numbers of characters and of different characters
	// in a secret. Of 20 million random secrets in hexadecimal digits, one has fewer different
	// characters.
	minSecret, minDifferent = 32, 8
	// secretRounds makes each guess of a weak secret as expensive as the start of a node: about 50
	// ms.
	secretRounds = 100_000
	// secretSalt separates these keys from other uses of the same secret. If the derivation
	// changes, the salt must change as well.
	secretSalt = "imdgo cluster secret, version 1"
	// secretName is the name in the certificates of all nodes with a secret.
	secretName = "node.imdgo"
)

// errOtherSecret is the error of a connection between two nodes without a common secret.
var errOtherSecret = errors.New("the two nodes have no secret in common: give the same WithSecret to all nodes")

// NewSecret returns the TLS of nodes that share secrets. Two nodes accept each other if they have
// one secret in common.
//
// Each secret is the private key of a CA. A node derives that key, signs a certificate for itself,
// and forgets the key. If there are several secrets, the certificate must be valid for nodes that
// know only one of them. So each CA signs the key of an issuer, which exists only in this process,
// and the issuer signs the certificate. The CAs do not sign each other: the thief of a former
// secret could use such a signature forever.
func NewSecret(secrets ...string) (*TLS, error) { return newSecret(secretRounds, secrets) }

func newSecret(rounds int, secrets []string) (*TLS, error) {
	if len(secrets) == 0 {
		return nil, errors.New("no secret is given")
	}
	issuerKey, err := newKey()
	if err != nil {
		return nil, err
	}
	issuer := &x509.Certificate{Subject: pkix.Name{CommonName: "imdgo process"}, IsCA: true}
	trusted, chain := x509.NewCertPool(), [][]byte{nil} // the node's own certificate comes first
	for _, secret := range secrets {
		caKey, err := secretKey(rounds, strings.TrimSpace(secret)) // a file ends with a line break
		if err != nil {
			return nil, err
		}
		root := &x509.Certificate{Subject: pkix.Name{CommonName: "imdgo secret"}, IsCA: true}
		ca, err := sign(root, caKey, root, caKey)
		if err != nil {
			return nil, err
		}
		trusted.AddCert(ca)
		link, err := sign(issuer, issuerKey, ca, caKey)
		if err != nil {
			return nil, err
		}
		chain = append(chain, link.Raw)
	}
	key, err := newKey()
	if err != nil {
		return nil, err
	}
	own, err := sign(&x509.Certificate{DNSNames: []string{secretName}}, key, issuer, issuerKey)
	if err != nil {
		return nil, err
	}
	chain[0] = own.Raw
	t, err := NewTLS(&tls.Config{RootCAs: trusted, ServerName: secretName,
		Certificates: []tls.Certificate{{Certificate: chain, PrivateKey: key, Leaf: own}}})
	if err != nil {
		return nil, err
	}
	t.bySecret = true
	t.expiry.Store(0) // nobody has to renew the certificate
	return t, nil
}

// Clone returns the TLS of a further node in this process. t comes from [NewSecret].
func (t *TLS) Clone() *TLS {
	return &TLS{
		ServerName: t.ServerName,
		server:     t.server,
		client:     t.client,
		anyNames:   t.anyNames,
		bySecret:   t.bySecret,
	}
}

// secretKey derives the key of the CA of a secret. The errors do not quote the secret, because they
// may end up in a log.
func secretKey(rounds int, secret string) (ed25519.PrivateKey, error) {
	length, different := utf8.RuneCountInString(secret), make(map[rune]bool)
	for _, r := range secret {
		different[r] = true
	}
	if length == 0 {
		return nil, errors.New("the secret is empty")
	}
	if length < minSecret || len(different) < minDifferent {
		return nil, fmt.Errorf("a secret with %d characters, %d of them different: the minimum is %d and %d; "+
			"make a secret with: openssl rand -hex 32", length, len(different), minSecret, minDifferent)
	}
	seed, err := pbkdf2.Key(sha256.New, secret, []byte(secretSalt), rounds, ed25519.SeedSize)
	if err != nil {
		return nil, fmt.Errorf("deriving a key from the secret: %w", err)
	}
	return ed25519.NewKeyFromSeed(seed), nil
}

func newKey() (ed25519.PrivateKey, error) {
	_, key, err := ed25519.GenerateKey(rand.Reader)
	return key, err
}

// sign completes a certificate, and signs it with the key of its parent. The certificate is valid
// at any time that a clock can show, so wrong clocks keep no node out.
func sign(c *x509.Certificate, key ed25519.PrivateKey, parent *x509.Certificate, by ed25519.PrivateKey) (
	*x509.Certificate, error) {
	c.SerialNumber, c.BasicConstraintsValid = big.NewInt(1), true
	c.NotBefore, c.NotAfter = time.Unix(0, 0), time.Date(9999, 12, 31, 0, 0, 0, 0, time.UTC)
	c.KeyUsage = x509.KeyUsageDigitalSignature
	if c.IsCA {
		c.KeyUsage = x509.KeyUsageCertSign
	}
	der, err := x509.CreateCertificate(rand.Reader, c, parent, key.Public(), by)
	if err != nil {
		return nil, fmt.Errorf("signing the certificate of this node: %w", err)
	}
	return x509.ParseCertificate(der)
}
