package config

import (
	"net"
	"net/netip"

	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/transport"
)

// securitySettings describes how connections between nodes are secured.
type securitySettings struct {
	option string         // "WithSecret", "WithTLS", "WithInsecure", or "" if none is set
	tls    *transport.TLS // nil disables encryption and authentication
	// EmptySecret is set if WithSecret was given only empty secrets.
	EmptySecret bool
	// Optional allows a port that other machines can reach, even if no security option is set. It is true
	// if the user passed an imdgo.Config, because that older API has no security options.
	Optional bool
}

// Choose records which security option the user has set. It returns an error if a different one is already
// set.
func (s *securitySettings) Choose(option string, tls *transport.TLS) error {
	if s.option != "" && s.option != option {
		return errs.Invalidf("both %s and %s are set: use one of them", s.option, option)
	}
	s.option = option
	s.tls = tls
	return nil
}

// validate rejects an empty secret on a node with seeds. Otherwise a missing environment variable would
// leave the port open.
func (s *securitySettings) validate(seeds []string) error {
	if !s.EmptySecret || s.tls != nil || len(seeds) == 0 {
		return nil
	}
	return errs.Invalidf("the secret is empty, but members %q are configured: check the value passed to "+
		"WithSecret; to generate a secret, run: openssl rand -hex 32", seeds)
}

// checkPort returns an error if other machines can reach the port and no security option is set, so that no
// cluster starts unprotected by accident. If Security.Optional is set, it logs a warning and sets Exposed instead.
func (c *Config) checkPort(port net.Addr) error {
	if c.Security.tls != nil {
		c.Logger.Info("peer port requires authentication", "event", "port_secured", "address", port, "option",
			c.Security.option)
	}
	if c.Security.option != "" || c.Network != nil || !isExposed(port) {
		return nil
	}
	if !c.Security.Optional {
		return errs.Invalidf("%s is open to the network: set WithSecret (generate one with: openssl rand -hex 32), "+
			"or WithInsecure if only the instances can reach the port", port)
	}
	c.Exposed = true
	c.Logger.Warn("anyone who can reach the port can read and modify the cache: set WithSecret",
		"event", "port_insecure", "address", port)
	return nil
}

// isExposed reports whether other machines can reach a port.
func isExposed(port net.Addr) bool {
	host, _, _ := net.SplitHostPort(port.String())
	ip, err := netip.ParseAddr(host)
	return err == nil && !ip.Unmap().IsLoopback()
}
