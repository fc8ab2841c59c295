package transport

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/inelpandzic/imdgo/internal/panics"
)

// TLS encrypts all connections of a Port. Both nodes check each other's certificate.
type TLS struct {
	// ServerName returns the name for which the certificate of the node at an address must be
	// valid. The user can set one name for all nodes instead. Default: the host of the address.
	ServerName func(addr string) string

	server, client *tls.Config  // for the connections that other nodes dial, and for those that this node dials
	anyNames       bool         // the certificate of a dialing node need not be valid for the node's name
	bySecret       bool         // see NewSecret
	expiry         atomic.Int64 // of the certificate that this node has shown last, in seconds since 1970; 0: not known
}

// NewTLS returns the TLS of a user's configuration. It does not change the configuration.
func NewTLS(c *tls.Config) (*TLS, error) {
	switch {
	case c == nil:
		return nil, errors.New("a nil *tls.Config")
	case c.RootCAs == nil && c.ClientCAs == nil:
		return nil, errors.New("TLS without a CA: set RootCAs to the CA that has signed the certificates of the nodes")
	case c.InsecureSkipVerify:
		return nil, errors.New("TLS with InsecureSkipVerify: remove it, because the nodes must check each " +
			"other's certificate")
	case c.MaxVersion != 0 && c.MaxVersion < tls.VersionTLS13:
		return nil, fmt.Errorf("TLS with MaxVersion %s: remove it, because the nodes use TLS 1.3",
			tls.VersionName(c.MaxVersion))
	case len(c.Certificates) == 0 && c.GetCertificate == nil && c.GetConfigForClient == nil:
		return nil, errors.New("TLS without a certificate: set Certificates, or both GetCertificate and " +
			"GetClientCertificate")
	case len(c.Certificates) == 0 && c.GetClientCertificate == nil:
		return nil, errors.New("TLS without a certificate for the connections that this node dials: set " +
			"GetClientCertificate")
	}
	t := &TLS{ServerName: hostOf, client: c.Clone()}
	t.server = t.forServer(c, nil)
	t.client.MinVersion, t.client.MaxVersion = tls.VersionTLS13, tls.VersionTLS13
	t.client.RootCAs, t.client.ClientSessionCache = cmp.Or(c.RootCAs, c.ClientCAs), nil
	t.anyNames = !t.client.RootCAs.Equal(t.server.ClientCAs)
	if c.GetClientCertificate == nil {
		// If the other node does not know the CA, crypto/tls would send no certificate, and the
		// other node would log that.
		t.client.GetClientCertificate = func(q *tls.CertificateRequestInfo) (*tls.Certificate, error) {
			i := slices.IndexFunc(t.client.Certificates, func(c tls.Certificate) bool {
				return q.SupportsCertificate(&c) == nil
			})
			return &t.client.Certificates[max(i, 0)], nil
		}
	}
	if choose := c.GetConfigForClient; choose != nil {
		t.server.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
			chosen, err := choose(hello)
			if chosen == nil || err != nil {
				return nil, err
			}
			return t.forServer(chosen, t.server.ClientCAs), nil
		}
	}
	return t, nil
}

// forServer returns a copy of a configuration that refuses all clients without a valid certificate.
// cas are the CAs of the clients if the configuration has none.
func (t *TLS) forServer(c *tls.Config, cas *x509.CertPool) *tls.Config {
	c = c.Clone()
	c.MinVersion, c.MaxVersion = tls.VersionTLS13, tls.VersionTLS13
	c.ClientAuth, c.ClientCAs = tls.RequireAndVerifyClientCert, cmp.Or(c.ClientCAs, c.RootCAs, cas)
	c.SessionTicketsDisabled = true // a resumed session would go by the CAs of an earlier one
	if get, fixed := c.GetCertificate, c.Certificates; get != nil && len(fixed) > 0 {
		// With both, crypto/tls does not ask GetCertificate if the client has dialed an IP address.
		c.Certificates = nil
		c.GetCertificate = func(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
			certificate, err := get(hello)
			if certificate == nil && err == nil {
				certificate = &fixed[0]
			}
			return certificate, err
		}
	}
	if get := c.GetCertificate; get != nil {
		c.GetCertificate = func(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
			certificate, err := get(hello)
			t.noteExpiry(certificate)
			return certificate, err
		}
	} else if len(c.Certificates) > 0 {
		t.noteExpiry(&c.Certificates[0])
	}
	return c
}

// noteExpiry records when a certificate of this node expires.
func (t *TLS) noteExpiry(c *tls.Certificate) {
	if c == nil || len(c.Certificate) == 0 {
		return
	}
	leaf := c.Leaf
	if leaf == nil {
		var err error
		if leaf, err = x509.ParseCertificate(c.Certificate[0]); err != nil {
			return // the handshake fails, and the other node says why
		}
	}
	t.expiry.Store(leaf.NotAfter.Unix())
}

// untrusted is the error of a connection whose nodes do not accept each other's certificates or
// settings.
type untrusted struct{ error }

// Unwrap returns the reason.
func (u untrusted) Unwrap() error { return u.error }

// accept runs the handshake of a connection that another node has dialed. The connection has a
// deadline.
func (t *TLS) accept(c *conn) error {
	if t == nil {
		return nil
	}
	return ExplainValidity(t.explain(c.encrypt(tls.Server(c.socket, t.server), preambleMagic)))
}

// verify checks that the certificate of the node at the other end of c is valid for an address.
func (t *TLS) verify(c *conn, addr string) error {
	if t == nil || t.anyNames {
		return nil
	}
	err := c.Conn.(*tls.Conn).ConnectionState().PeerCertificates[0].VerifyHostname(t.nameOf(addr))
	if err != nil {
		err = untrusted{fmt.Errorf("the node says that its address is %s: %w", addr, err)}
	}
	return err
}

// dial runs the handshake of a connection to the node at an address. The connection has a deadline.
// If the other node refuses this node's certificate, the next read returns the reason.
func (t *TLS) dial(c *conn, addr string) error {
	if t == nil {
		return nil
	}
	config := t.client.Clone()
	config.ServerName = t.nameOf(addr)
	return t.explain(c.encrypt(tls.Client(c.socket, config), replyMagic))
}

// explain returns the error of a handshake in the terms of the user's option. A node with a secret
// has a certificate as well, but the user has never seen one.
func (t *TLS) explain(err error) error {
	var alert *net.OpError
	isRefusal := errors.As(err, &alert) && alert.Op == remoteAlert
	if t.bySecret && (isRefusal || errors.As(err, new(*tls.CertificateVerificationError))) {
		return untrusted{errOtherSecret}
	}
	return err
}

// ExplainValidity adds advice to the error of a certificate outside its dates. TLS has only the
// alert "expired certificate", also for a certificate that is not valid yet.
func ExplainValidity(err error) error {
	const text = "%s certificate is not valid yet, or expired: compare the clocks, or replace the certificate (%w)"
	var invalid x509.CertificateInvalidError
	switch {
	case errors.As(err, &invalid) && invalid.Reason == x509.Expired:
		return fmt.Errorf(text, "the other side's", err)
	case isAlert(err) && strings.HasSuffix(err.Error(), "expired certificate"):
		return fmt.Errorf(text, "this side's", err)
	case isAlert(err) && strings.HasSuffix(err.Error(), "bad certificate"): // a client does not say why
		return fmt.Errorf(text, "a name or the CA is wrong, or this side's", err)
	}
	return err
}

// option says which option an operator should check if two nodes refuse each other.
func (t *TLS) option() string {
	switch {
	case t == nil:
		return "WithSecret and WithTLS"
	case t.bySecret:
		return "WithSecret"
	}
	return "WithTLS and the certificates"
}

// nameOf returns the name for which the certificate of the node at an address must be valid.
func (t *TLS) nameOf(addr string) string { return cmp.Or(t.client.ServerName, t.ServerName(addr)) }

// encrypt makes c the connection of t. magic is the beginning of the other node's first message if
// that node does not use TLS.
func (c *conn) encrypt(t *tls.Conn, magic string) (err error) {
	defer panics.Foreign("a function of the tls.Config", &err)
	c.Conn = t
	err = t.Handshake()
	var plain tls.RecordHeaderError
	var network net.Error
	switch {
	case errors.As(err, &plain) && strings.HasPrefix(magic,
		string(plain.RecordHeader[:min(len(magic), len(plain.RecordHeader))])):
		return errOneSided
	case err == nil, errors.As(err, &network), errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		return err
	}
	return untrusted{err}
}
