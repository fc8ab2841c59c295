package config

import (
	"fmt"
	"net"
	"net/netip"
	"os"
	"strings"

	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/transport"
)

// secretEnv names the environment variable that holds the secret if no security option is set.
const secretEnv = "IMDGO_SECRET"

// securitySettings describes how connections between nodes are secured.
type securitySettings struct {
	option string         // "WithSecret", "WithTLS", "WithInsecure", secretEnv, or "" if none is set
	tls    *transport.TLS // nil disables encryption and authentication
	// EmptySecret is set if WithSecret was given only empty secrets.
	EmptySecret bool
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

// readSecret takes the secret from the environment, unless a security option is set or the node has no TCP connections.
// Loopback addresses are no exception: a node cannot tell whether its peers also listen on others.
func (c *Config) readSecret() error {
	secret := strings.TrimSpace(os.Getenv(secretEnv))
	isLocal := len(c.Members) == 0 && c.Bind == "" && c.Advertise == ""
	if secret == "" || c.Security.option != "" || c.Network != nil || isLocal {
		return nil
	}
	tls, err := transport.NewSecret(secret)
	if err != nil {
		return errs.Invalidf("%s: %w", secretEnv, err)
	}
	return c.Security.Choose(secretEnv, tls)
}

// CheckCluster returns an error if the secret is from the environment, and the running instances reject it. Such a
// program may never call WaitReady. Its rolling restart would then continue, and replace the cluster with an empty one.
func (c *Config) CheckCluster(awaitMismatch func() error) error {
	if c.Security.option != secretEnv || c.IsClient || len(c.Members) == 0 {
		return nil
	}
	if err := awaitMismatch(); err != nil {
		return fmt.Errorf("%w: stop the rolling restart, or it may lose all entries: to set or change %s, see "+
			"docs/security.md: %v", errs.ErrRejected, secretEnv, err)
	}
	return nil
}

// checkPort returns an error if other machines can reach the port and it has neither a secret nor a security option, so
// that no cluster starts unprotected by accident.
func (c *Config) checkPort(port net.Addr) error {
	if c.Security.tls != nil {
		c.Logger.Info("peer port requires authentication", "event", "port_secured", "address", port, "option",
			c.Security.option)
	}
	if c.Security.option != "" || c.Network != nil || !isExposed(port) {
		return nil
	}
	return errs.Invalidf("%s is open to the network: set %s or WithSecret to the same secret on all instances "+
		"(generate one with: openssl rand -hex 32), or WithInsecure if only they can reach the port", port, secretEnv)
}

// isExposed reports whether other machines can reach a port.
func isExposed(port net.Addr) bool {
	host, _, _ := net.SplitHostPort(port.String())
	ip, err := netip.ParseAddr(host)
	return err == nil && !ip.Unmap().IsLoopback()
}
