package config

import (
	"net"
	"net/netip"

	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/transport"
)

// protection says how the connections with other nodes are protected.
type protection struct {
	option string         // the option that has decided: WithSecret, WithTLS or WithInsecure; "" if none has
	tls    *transport.TLS // nil: the connections have no encryption and no authentication
	// EmptySecret is set if WithSecret was used, and all of its secrets were empty.
	EmptySecret bool
	// Optional is set if the user passes an imdgo.Config: the original imdgo had no protection.
	Optional bool
}

// Choose records the option that protects the connections. Two different options contradict each
// other.
func (p *protection) Choose(option string, secure *transport.TLS) error {
	if p.option != "" && p.option != option {
		return errs.Invalidf("both %s and %s are set: use one of them", p.option, option)
	}
	p.option, p.tls = option, secure
	return nil
}

// check returns an error if a node with members has an empty secret. Otherwise a missing
// environment variable would open the port.
func (p *protection) check(members []string) error {
	if !p.EmptySecret || p.tls != nil || len(members) == 0 {
		return nil
	}
	return errs.Invalidf("the secret is empty, and the node has the members %q: check the environment variable for "+
		"WithSecret; to make a secret, run: openssl rand -hex 32", members)
}

// checkPort returns an error if other machines can reach the port of this node, and no option says
// how the port is protected. So no cluster starts open by accident.
func (s *Config) checkPort(port net.Addr) error {
	if s.Protection.tls != nil {
		s.Logger.Info("the port of this node is protected", "event", "port_secured", "address", port, "option",
			s.Protection.option)
	}
	if s.Protection.option != "" || s.Network != nil || !isExposed(port) {
		return nil
	}
	if !s.Protection.Optional {
		return errs.Invalidf("%s is open to the network: set WithSecret (make one with: openssl rand -hex 32), "+
			"or WithInsecure if only the nodes can reach the port", port)
	}
	s.Exposed = true
	s.Logger.Warn("everybody who reaches the port of this node can read and change the cache: set WithSecret",
		"event", "port_insecure", "address", port)
	return nil
}

// isExposed reports whether other machines can reach a port.
func isExposed(port net.Addr) bool {
	host, _, _ := net.SplitHostPort(port.String())
	ip, err := netip.ParseAddr(host)
	return err == nil && !ip.Unmap().IsLoopback()
}
