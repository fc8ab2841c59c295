package config

import (
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/membership/discovery"
)

// membershipSettings say who belongs to the cluster, and who has a vote.
type membershipSettings struct {
	Expect      int // 0: not set
	MaxVoters   int
	DeadTimeout time.Duration // negative: the default
	KeepOld     bool
}

var defaultMembership = membershipSettings{MaxVoters: 5, DeadTimeout: -1}

// dead returns the time after which a dead member is removed, 0 for never.
func (s membershipSettings) dead(durable bool) time.Duration {
	switch {
	case s.DeadTimeout >= 0:
		return s.DeadTimeout
	case durable:
		return 15 * time.Minute
	}
	return time.Minute
}

// check returns an error if the number of nodes that form a cluster does not fit the list of
// members. Otherwise two clusters could form.
func (s membershipSettings) check(list []string) error {
	several := slices.ContainsFunc(list, discovery.StandsForSeveral)
	switch {
	case s.Expect == 0 && several:
		return errs.Invalidf("the members %q stand for several nodes: set WithBootstrapQuorum to more than half "+
			"of the nodes that can run before the cluster exists", list)
	case s.Expect == 0 || several:
		return nil
	case s.Expect > len(list) || s.Expect <= len(list)/2:
		return errs.Invalidf(
			"WithBootstrapQuorum(%d) with the %d members %q: it must be more than half of them, and not more than all",
			s.Expect, len(list), list)
	}
	return nil
}

// Absent returns the number of nodes that the settings name, and the ones that are not among the
// given addresses. If members stand for several nodes, their names are not known.
func (s *Config) Absent(addresses []string) (expected int, names []string) {
	if slices.ContainsFunc(s.Members, discovery.StandsForSeveral) {
		return s.Membership.Expect, nil
	}
	for _, member := range s.Members {
		if !slices.Contains(addresses, member) {
			names = append(names, member)
		}
	}
	return len(s.Members), names
}

// stays reports whether the address of a node probably stays its own. Behind a name with several
// addresses, it is a name, and not an IP address.
func (membershipSettings) stays(addr string, list []string) bool {
	host, _, _ := net.SplitHostPort(addr)
	_, err := netip.ParseAddr(host)
	return err != nil || !slices.ContainsFunc(list, discovery.StandsForSeveral)
}
