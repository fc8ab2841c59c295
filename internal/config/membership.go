package config

import (
	"slices"
	"time"

	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/membership/discovery"
)

// membershipSettings holds the options for bootstrap, voters and recovery.
type membershipSettings struct {
	BootstrapQuorum int // the number of nodes needed to form a new cluster; 0 if unset
	MaxVoters       int
	DeadTimeout     time.Duration // a negative value selects the default; see deadTimeout
}

var defaultMembership = membershipSettings{MaxVoters: 5, DeadTimeout: -1}

// deadTimeout returns how long a member may be unreachable before it is removed, or 0 if it is never
// removed. durable reports whether this node has a data directory.
func (s membershipSettings) deadTimeout(durable bool) time.Duration {
	switch {
	case s.DeadTimeout >= 0:
		return s.DeadTimeout
	case durable:
		return 15 * time.Minute
	}
	return time.Minute
}

// validate checks the bootstrap quorum against the seeds. A quorum that is too small would let two clusters
// bootstrap.
func (s membershipSettings) validate(seeds []string) error {
	dnsMode := slices.ContainsFunc(seeds, discovery.IsDynamic)
	switch {
	case s.BootstrapQuorum == 0 && dnsMode:
		return errs.Invalidf("seeds %q resolve to multiple nodes: set WithBootstrapQuorum to a majority of the "+
			"minimum number of nodes", seeds)
	case s.BootstrapQuorum == 0 || dnsMode:
		return nil
	case s.BootstrapQuorum > len(seeds) || s.BootstrapQuorum <= len(seeds)/2:
		return errs.Invalidf(
			"WithBootstrapQuorum(%d): must be between %d and %d for seeds %q",
			s.BootstrapQuorum, len(seeds)/2+1, len(seeds), seeds)
	}
	return nil
}

// ExpectedMembers returns the number of members that the configuration expects: the length of a static list, or the
// bootstrap quorum if a seed is a dns: or srv: name, which can resolve to any number of nodes.
func (c *Config) ExpectedMembers() int {
	if c.usesDNS() {
		return c.Membership.BootstrapQuorum
	}
	return len(c.Members)
}

// MissingMembers returns the seeds of a static list that are not among addresses.
func (c *Config) MissingMembers(addresses []string) (names []string) {
	if c.usesDNS() {
		return nil
	}
	for _, member := range c.Members {
		if !slices.Contains(addresses, member) {
			names = append(names, member)
		}
	}
	return names
}

// usesDNS reports whether a seed is a dns: or srv: name.
func (c *Config) usesDNS() bool { return slices.ContainsFunc(c.Members, discovery.IsDynamic) }

// checkStableAddress returns an error if a node with a data directory would take its address from a dns: or srv: seed.
// Even with srv:, that is its IP address whenever DNS does not list the node yet.
func (c *Config) checkStableAddress() error {
	if c.DataDir != "" && c.Advertise == "" && c.usesDNS() {
		return errs.Invalidf("WithDataDir needs an address that survives a restart, which seeds %q do not provide: "+
			"set WithAdvertiseAddr to a stable host name", c.Members)
	}
	return nil
}
