package imdgo

import (
	"crypto/tls"

	"github.com/inelpandzic/imdgo/internal/transport"
)

// WithTLS protects all connections between the nodes with TLS 1.3. Each node shows its certificate,
// and refuses nodes without a valid one. Use WithTLS on all nodes: a node with TLS and a node
// without TLS refuse each other. [WithSecret] gives the same protection without certificates.
//
// The configuration needs two fields. RootCAs has the CA that signs the certificates of the nodes.
// Certificates has the certificate of this node. New copies the configuration. New rejects a
// configuration that does not verify other nodes, such as one with InsecureSkipVerify.
//
// # Names
//
// The certificate of a node must be valid for the name of the node. If ServerName is set, all nodes
// have that name. Otherwise the name is the node's host in the list of members. If a node is not in
// the list, its name is the host of its advertised address, see [WithAdvertiseAddr].
//
// Set ClientCAs if a different CA signs the client certificates of the nodes. Default: RootCAs.
// imdgo does not check the names in the certificates of such a client CA.
//
// # Replacing certificates without a restart
//
// GetCertificate and GetClientCertificate return the certificate for each new connection. Set both:
// nodes dial each other in both directions. GetConfigForClient works as well.
//
// # Refused nodes
//
// If a connection fails because of TLS, this node logs the reason, at most once a second for each
// address. [Stats] counts these connections. docs/security.md shows how to make and replace
// certificates.
func WithTLS(c *tls.Config) Option {
	return option(func(s *settings) error {
		secure, err := transport.NewTLS(c)
		if err != nil {
			return invalid("%w", err)
		}
		return s.protection.choose("WithTLS", secure)
	})
}
