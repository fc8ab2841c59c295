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
	// A secret needs at least minSecretLen characters, minDistinctChars of them distinct. One in 20 million
	// random hexadecimal secrets fails the second test.
	minSecretLen, minDistinctChars = 32, 8
	// secretRounds is the number of PBKDF2 iterations. It makes each guess at a weak secret cost about 50 ms.
	// A node pays that cost once, at startup.
	secretRounds = 100_000
	// secretSalt is the PBKDF2 salt, which separates the derived keys from other uses of the same secret. If
	// the derivation changes, the salt must change as well.
	secretSalt = "imdgo cluster secret, version 1"
	// secretDNSName is the DNS name in every certificate that is derived from a secret.
	secretDNSName = "node.imdgo"
)

// errSecretMismatch is returned if two nodes have no secret in common.
var errSecretMismatch = errors.New("the two nodes have no secret in common: use the same WithSecret on all nodes")

// NewSecret returns a TLS that authenticates nodes by shared secrets. Two nodes accept each other if they
// have at least one secret in common.
//
// A node derives the private key of a CA from each secret, uses it to certify itself, and discards it. With
// several secrets, the node's certificate must be valid for peers that know only one of them, so each CA
// signs the same per-process intermediate key, which in turn signs the certificate. The CAs do not sign each
// other, because an attacker who stole a retired secret could use such a signature forever.
//
// Everything else is the code for certificates. A custom proof, such as an HMAC, would need InsecureSkipVerify and an
// audit. Any client can test guesses offline, so short secrets are rejected, and deriving the key is slow.
func NewSecret(secrets ...string) (*TLS, error) { return newSecret(secretRounds, secrets) }

func newSecret(rounds int, secrets []string) (*TLS, error) {
	if len(secrets) == 0 {
		return nil, errors.New("no secret provided")
	}
	issuerKey, err := newKey()
	if err != nil {
		return nil, err
	}
	issuer := &x509.Certificate{Subject: pkix.Name{CommonName: "imdgo process"}, IsCA: true}
	trusted := x509.NewCertPool()
	chain := [][]byte{nil} // chain[0] is reserved for the leaf
	for _, secret := range secrets {
		caKey, err := secretKey(rounds, strings.TrimSpace(secret)) // secret files usually end in a newline
		if err != nil {
			return nil, err
		}
		root := &x509.Certificate{Subject: pkix.Name{CommonName: "imdgo secret"}, IsCA: true}
		ca, err := sign(root, caKey, root, caKey)
		if err != nil {
			return nil, err
		}
		trusted.AddCert(ca)
		intermediate, err := sign(issuer, issuerKey, ca, caKey)
		if err != nil {
			return nil, err
		}
		chain = append(chain, intermediate.Raw)
	}
	key, err := newKey()
	if err != nil {
		return nil, err
	}
	leaf, err := sign(&x509.Certificate{DNSNames: []string{secretDNSName}}, key, issuer, issuerKey)
	if err != nil {
		return nil, err
	}
	chain[0] = leaf.Raw
	cert := tls.Certificate{Certificate: chain, PrivateKey: key, Leaf: leaf}
	if err := checkEd25519(&cert); err != nil {
		return nil, err
	}
	t, err := NewTLS(&tls.Config{RootCAs: trusted, ServerName: secretDNSName, Certificates: []tls.Certificate{cert}})
	if err != nil {
		return nil, err
	}
	t.fromSecret = true
	t.expiry.Store(0) // the certificate never needs renewal
	return t, nil
}

// checkEd25519 returns an error if crypto/tls refuses to use cert. Each handshake would otherwise fail as if the
// secrets differed.
func checkEd25519(cert *tls.Certificate) error {
	schemes := []tls.SignatureScheme{tls.Ed25519}
	request := tls.CertificateRequestInfo{Version: tls.VersionTLS13, SignatureSchemes: schemes}
	if err := request.SupportsCertificate(cert); err != nil {
		return fmt.Errorf("a secret does not work with GODEBUG=tlsauth=pq or no256ecc, which forbid Ed25519: "+
			"remove that setting, or use WithTLS (%w)", err)
	}
	return nil
}

// Clone returns a copy of t for another node in the same process. t must come from [NewSecret].
func (t *TLS) Clone() *TLS {
	return &TLS{
		ServerName:    t.ServerName,
		server:        t.server,
		client:        t.client,
		skipNameCheck: t.skipNameCheck,
		fromSecret:    t.fromSecret,
	}
}

// secretKey derives the CA key from a secret. Its errors do not quote the secret, because they may be
// logged.
func secretKey(rounds int, secret string) (ed25519.PrivateKey, error) {
	length := utf8.RuneCountInString(secret)
	distinct := make(map[rune]bool)
	for _, r := range secret {
		distinct[r] = true
	}
	if length == 0 {
		return nil, errors.New("the secret is empty")
	}
	if length < minSecretLen || len(distinct) < minDistinctChars {
		return nil, fmt.Errorf("secret must have at least %d characters, including %d distinct ones (got %d and "+
			"%d); generate one with: openssl rand -hex 32", minSecretLen, minDistinctChars, length, len(distinct))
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

// sign completes the template c for the public half of key, and signs it with parentKey. The certificate is
// valid from 1970 to 9999, so a wrong clock cannot lock a node out.
func sign(c *x509.Certificate, key ed25519.PrivateKey, parent *x509.Certificate, parentKey ed25519.PrivateKey) (
	*x509.Certificate, error) {
	c.SerialNumber = big.NewInt(1)
	c.BasicConstraintsValid = true
	c.NotBefore = time.Unix(0, 0)
	c.NotAfter = time.Date(9999, 12, 31, 0, 0, 0, 0, time.UTC)
	c.KeyUsage = x509.KeyUsageDigitalSignature
	if c.IsCA {
		c.KeyUsage = x509.KeyUsageCertSign
	}
	der, err := x509.CreateCertificate(rand.Reader, c, parent, key.Public(), parentKey)
	if err != nil {
		return nil, fmt.Errorf("signing the instance certificate: %w", err)
	}
	return x509.ParseCertificate(der)
}
