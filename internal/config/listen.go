package config

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/netip"

	"github.com/inelpandzic/imdgo/internal/config/memlimit"
	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/membership/discovery"
	"github.com/inelpandzic/imdgo/internal/memory"
	"github.com/inelpandzic/imdgo/internal/node"
	"github.com/inelpandzic/imdgo/internal/raft/datadir"
	"github.com/inelpandzic/imdgo/internal/transport"
)

// Listen determines this node's address, opens its port, and returns the node's configuration. The caller must
// call [Config.Close], even after an error.
func Listen(c *Config) (node.Config, error) {
	budget, err := newBudget(c.Memory, memlimit.System, c.Logger)
	if err != nil {
		return node.Config{}, err
	}
	budgets := &processBudgets
	if c.Network != nil { // the nodes of a test network stand for separate processes
		budgets = new(budgetSet)
	}
	budgets.add(budget)
	c.budget = budget
	if c.Members != nil && len(c.Members) == 0 {
		c.Logger.Info("running alone because the list of members is empty", "event", "seeds_empty")
	}
	cfg, host := c.nodeConfig()
	cfg.Budget = memory.NewBudget(budget.total, c.DataDir != "")
	cfg.ReadBudget = budget.read
	cfg.DataDir = c.DataDir
	if len(c.Members) == 0 && !c.hasAddress() {
		cfg.Name = datadir.NoPort
		return cfg, nil
	}
	endpoints, err := discovery.Endpoints(host, c.Members, c.Bind, c.Advertise)
	if err != nil {
		return cfg, errs.Invalidf("%w", err)
	}
	cfg.FixedAddress = endpoints[0].HasFixedPort()
	if c.DataDir != "" && !cfg.FixedAddress {
		return cfg, errs.Invalidf("WithDataDir needs an address that survives a restart: replace port 0 in %q",
			endpoints[0].Name)
	}
	cfg.Listener, cfg.Name, err = discovery.Listen(cfg.Network.Listen, endpoints)
	if err != nil {
		return cfg, errs.Wrap("starting imdgo", "", c.explainListenError(err))
	}
	if err := c.checkPort(cfg.Listener.Addr()); err != nil {
		return cfg, errors.Join(err, cfg.Listener.Close())
	}
	if len(cfg.Members) == 0 {
		cfg.Members = []string{cfg.Name} // a node without seeds is its own only seed
		cfg.Seeds = discovery.NewSeeds(host, cfg.Members)
	}
	cfg.ChooseName = c.nameChooser(host, cfg.Name)
	return cfg, nil
}

// nameChooser returns the value of [membership.Settings.ChooseName] for a node that starts with the given name.
//
// Only a host name that DNS has suggested may change. A data directory belongs to its name, and may hold the last copy
// of a write, so no DNS record may empty it.
func (c *Config) nameChooser(host discovery.Host, name string) func() string {
	_, err := netip.ParseAddrPort(name)
	isHostName := err != nil
	isFromDNS := isHostName && len(c.Members) > 0 && c.Advertise == "" && host.Resolver != nil
	if !isFromDNS || c.DataDir != "" {
		return nil
	}
	_, port, _ := net.SplitHostPort(name)
	bind := cmp.Or(c.Bind, ":"+port) // the port is open already, so only names with that port qualify
	return func() string {
		endpoints, err := discovery.Endpoints(host, c.Members, bind, "")
		if err != nil {
			return "" // the node keeps its name, and asks again
		}
		return endpoints[0].Name
	}
}

// explainListenError adds the likely remedy to err.
func (c *Config) explainListenError(err error) error {
	switch {
	case transport.IsAddrInUse(err):
		return fmt.Errorf("%w; a command or a job that only invalidates entries needs no port: use WithClientMode; "+
			`a new process beside an old one needs a second port: see "Processes that overlap on a host" in `+
			"docs/operating.md", err)
	case c.Advertise != "" && c.Bind == "":
		return fmt.Errorf("%w; behind NAT, set WithBindAddr to a local address in addition to WithAdvertiseAddr", err)
	}
	return err
}

// Client is like [Listen], for client mode. The node holds no entries, so its budget is nominal.
func Client(c *Config) node.Config {
	cfg, _ := c.nodeConfig()
	cfg.Name = datadir.NoPort
	cfg.Budget = memory.NewBudget(MinMemory, false)
	return cfg
}

// nodeConfig returns the configuration of a node without a port, a memory budget or a data directory.
func (c *Config) nodeConfig() (node.Config, discovery.Host) {
	cfg := node.Config{
		Members:         c.Members,
		HasSeeds:        len(c.Members) > 0,
		BootstrapQuorum: c.bootstrapQuorum(),
		MaxVoters:       c.Membership.MaxVoters,
		DeadTimeout:     c.Membership.deadTimeout(c.DataDir != ""),
		Release:         Release(),
		ClusterName:     c.Cluster,
		Clock:           c.Clock,
		Timeout:         c.Timeout,
		Partitions:      c.Partitions,
		Logger:          c.Logger,
	}
	network, host := c.openNetwork()
	cfg.Network = network
	cfg.Seeds = discovery.NewSeeds(host, c.Members)
	if t := c.Security.tls; t != nil {
		t.ServerName = cfg.Seeds.ServerName
		cfg.TLS = t
	}
	return cfg, host
}

// openNetwork returns the node's network, and the host that resolves the names on it.
func (c *Config) openNetwork() (transport.Network, discovery.Host) {
	switch {
	case c.Network == nil && c.Resolver == nil:
		c.dns = discovery.NewSystemDNS()
		return c.dns, discovery.System(c.dns)
	case c.Network == nil:
		host := discovery.System(c.Resolver)
		return transport.ResolvingNetwork{Network: transport.TCP{}, Lookup: host.Resolve}, host
	case c.Resolver == nil: // a custom network's host names are unknown to the system resolver
		return c.Network, discovery.Host{}
	}
	host := discovery.Host{Resolver: c.Resolver}
	return transport.ResolvingNetwork{Network: c.Network, Lookup: host.Resolve}, host
}
