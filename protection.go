package imdgo

import (
	"net"
	"net/netip"
	"strings"
	"sync"

	"github.com/inelpandzic/imdgo/internal/transport"
)

// protection says how the connections with other nodes are protected.
type protection struct {
	option string         // the option that has decided: WithSecret, WithTLS or WithInsecure; "" if none has
	tls    *transport.TLS // nil: the connections have no encryption and no authentication
	// emptySecret is set if WithSecret was used, and all of its secrets were empty.
	emptySecret bool
	// optional is set if the user has a [Config]: the original imdgo had no protection.
	optional bool
}

// choose records the option that protects the connections. Two different options contradict each
// other.
func (p *protection) choose(option string, secure *transport.TLS) error {
	if p.option != "" && p.option != option {
		return invalid("both %s and %s are set: use one of them", p.option, option)
	}
	p.option, p.tls = option, secure
	return nil
}

// check returns an error if a node with members has an empty secret. Otherwise a missing
// environment variable would open the port.
func (p *protection) check(members []string) error {
	if !p.emptySecret || p.tls != nil || len(members) == 0 {
		return nil
	}
	return invalid("the secret is empty, and the node has the members %q: check the environment variable for "+
		"WithSecret; to make a secret, run: openssl rand -hex 32", members)
}

// WithSecret protects all connections between the nodes with a secret that only the nodes know. The
// nodes check each other, and encrypt everything with TLS 1.3. There are no certificates to make or
// to renew, and wrong clocks do no harm. Give the same secret to all nodes:
//
//	imdgo.WithSecret(os.Getenv("CACHE_SECRET"))
//
// To make a secret, run: openssl rand -hex 32. Minimum: 32 characters, 8 of them different. Spaces
// and line breaks around a secret do not count. Everybody who has the secret can read and change
// the cache, so each cluster needs a secret of its own.
//
// Without members, the secret can be empty: a laptop needs none. If the node has members, an empty
// secret is an error, so that a missing environment variable cannot leave the port unprotected.
//
// # Replacing the secret
//
// Two nodes accept each other if they have a secret in common. To replace a secret, restart the
// nodes one after the other with WithSecret(new, old), and then again with WithSecret(new). If at
// least one secret is set, empty secrets are ignored, so your program can always pass
// os.Getenv("CACHE_OLD_SECRET").
//
// # Refused nodes
//
// If two nodes have no secret in common, both log a warning with the address of the other one, at
// most once a minute, and the error of [Cache.WaitReady] has the reason. [Stats] counts these
// connections. A node with a secret and a node without one refuse each other as well.
//
// If your organisation has a CA, you can use [WithTLS] instead. Do not combine the two options.
func WithSecret(secrets ...string) Option {
	var given []string
	for _, secret := range secrets {
		if strings.TrimSpace(secret) != "" {
			given = append(given, secret)
		}
	}
	// A secret takes 50 ms of processor time. Tests with several nodes in one process need it only
	// once.
	derived := sync.OnceValues(func() (*transport.TLS, error) { return transport.NewSecret(given...) })
	return option(func(s *settings) error {
		if s.protection.emptySecret = len(given) == 0; s.protection.emptySecret {
			return nil
		}
		secure, err := derived()
		if err != nil {
			return invalid("%w", err)
		}
		return s.protection.choose("WithSecret", secure.Clone())
	})
}

// WithInsecure turns off encryption and authentication. Anyone who reaches the port can then read and
// change the cache. Use it only if your network keeps all other programs away from the port.
func WithInsecure() Option {
	return option(func(s *settings) error { return s.protection.choose("WithInsecure", nil) })
}

// checkPort returns an error if other machines can reach the port of this node, and no option says
// how the port is protected. So no cluster starts open by accident.
func (s *settings) checkPort(port net.Addr) error {
	if s.protection.tls != nil {
		s.logger.Info("the port of this node is protected", "event", "port_protected", "address", port, "by",
			s.protection.option)
	}
	if s.protection.option != "" || s.network != nil || !isExposed(port) {
		return nil
	}
	if !s.protection.optional {
		return invalid("%s is open to the network: set WithSecret (make one with: openssl rand -hex 32), "+
			"or WithInsecure if only the nodes can reach the port", port)
	}
	s.exposed = true
	s.logger.Warn("everybody who reaches the port of this node can read and change the cache: set WithSecret",
		"event", "port_open", "address", port)
	return nil
}

// isExposed reports whether other machines can reach a port.
func isExposed(port net.Addr) bool {
	host, _, _ := net.SplitHostPort(port.String())
	ip, err := netip.ParseAddr(host)
	return err == nil && !ip.Unmap().IsLoopback()
}
