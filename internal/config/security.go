package config

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"strings"

	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/placeholder"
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

// NewSecret is like [transport.NewSecret], but rejects a placeholder as the first secret. A cluster may already run
// with one, and needs it as the old secret to rotate.
func NewSecret(secrets ...string) (*transport.TLS, error) {
	if len(secrets) > 0 && placeholder.Is(secrets[0]) {
		return nil, errors.New("the secret is a placeholder, which anyone can guess: replace it with the output of " +
			"openssl rand -hex 32; if the cluster already runs with it, rotate with WithSecret(new, old)")
	}
	return transport.NewSecret(secrets...)
}

// readSecret takes the secret from the environment, unless the program has a security option or a network of its own,
// or clearly wants a local cache. Loopback addresses are no exception: a node cannot tell whether its peers also listen
// on others.
func (c *Config) readSecret() error {
	hasOption := c.Security.option != "" || c.Security.EmptySecret
	isLocal := c.Members == nil && !c.HasMembersField && !c.hasAddress()
	secret := strings.TrimSpace(os.Getenv(secretEnv))
	if hasOption || c.Network != nil || isLocal || secret == "" {
		return nil
	}
	tls, err := NewSecret(secret)
	if err != nil {
		return errs.Invalidf("%s: %w", secretEnv, err)
	}
	return c.Security.Choose(secretEnv, tls)
}

// checkSecretWithMembers returns an error if the node has only one of a secret and members, as after a misspelled
// variable. Without the secret, the port would be open. Without the members, each instance would run alone, report
// that it is ready, and miss the others' invalidations.
func (c *Config) checkSecretWithMembers() error {
	hasSecret := c.Security.tls != nil
	hasMembers := len(c.Members) > 0
	awaitsOthers := c.Members == nil && !c.HasMembersField && c.hasAddress() // see imdgo.WithBindAddr
	switch {
	case hasMembers && !hasSecret && c.Security.EmptySecret:
		return errs.Invalidf("the secret is empty, but members %q are configured: check the value passed to "+
			"WithSecret; to generate a secret, run: openssl rand -hex 32", c.Members)
	case hasSecret && !hasMembers && !awaitsOthers:
		return errs.Invalidf("%[1]s is set, but the list of members is empty: check the value passed to WithMembers "+
			"or Config.Members, or to run alone, do not set %[1]s", c.Security.option)
	}
	return nil
}

// CheckCluster returns an error if the secret is from the environment, and the running instances reject it. Such a
// program may never call WaitReady. Its rolling restart would then continue, and replace the cluster with an empty one.
func (c *Config) CheckCluster(awaitMismatch func() error) error {
	if c.Security.option != secretEnv || c.IsClient || len(c.Members) == 0 {
		return nil
	}
	if err := awaitMismatch(); err != nil {
		return fmt.Errorf("%w: stop the rolling restart, or it may lose all entries: to add or change %s, stop all "+
			"instances first; docs/security.md shows how to keep the entries; if the secret is unchanged, check "+
			"whether a listed address leads to another deployment: %v", errs.ErrRejected, secretEnv, err)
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
	source := secretEnv + " or WithSecret"
	if c.Security.EmptySecret {
		source = "WithSecret"
	}
	return errs.Invalidf("%s is open to the network: set %s to the same secret on all instances (generate one with: "+
		"openssl rand -hex 32), or WithInsecure if only they can reach the port", port, source)
}

// isExposed reports whether other machines can reach a port.
func isExposed(port net.Addr) bool {
	host, _, _ := net.SplitHostPort(port.String())
	ip, err := netip.ParseAddr(host)
	return err == nil && !ip.Unmap().IsLoopback()
}
