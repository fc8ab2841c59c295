package discovery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
)

// Endpoint is a pair of addresses that a node can use.
type Endpoint struct {
	Name   string // the address that other nodes dial, and the node's name among the members
	Listen string // the address that the node listens on
}

// HasFixedPort reports whether other nodes can know the port before the node listens.
func (e Endpoint) HasFixedPort() bool {
	_, port, _ := net.SplitHostPort(e.Name)
	return port != "0"
}

// Endpoints finds this node among the members. It returns more than one endpoint if
// several members are on this machine; the node then uses the first free port. members
// come from ParseList. bind and advertise are the user's settings, and may be empty.
func Endpoints(h Host, members []string, bind, advertise string) ([]Endpoint, error) {
	host, port, err := split(bind)
	if err != nil {
		return nil, fmt.Errorf("address %q: %w", bind, err)
	}
	ip, _ := netip.ParseAddr(host)
	allInterfaces := host == "" || ip.IsUnspecified()
	listen := ""
	if allInterfaces && bind != "" {
		listen = net.JoinHostPort(host, port)
	} else if bind != "" {
		if listen, err = Parse(bind); err == nil {
			err = checkHost(bind, listen)
		}
		if err != nil {
			return nil, err
		}
	}
	if advertise != "" {
		name, err := Parse(advertise)
		return []Endpoint{{name, cmp.Or(listen, name)}}, err
	}
	if allInterfaces {
		return local(h, members, listen, port)
	}
	return []Endpoint{{memberAt(h, members, listen), listen}}, nil
}

// local returns an endpoint for each member on this machine. If listen is not empty, the
// member must have this port.
func local(h Host, members []string, listen, port string) ([]Endpoint, error) {
	ips, err := h.addresses()
	if err != nil {
		return nil, fmt.Errorf("reading this machine's addresses: %w", err)
	}
	var endpoints []Endpoint
	var found []target
	targets := h.lookUp(context.Background(), members)
	for _, t := range targets {
		if t.err != nil {
			err = errors.Join(err, fmt.Errorf("member %q: %w", t.member, t.err))
		}
		if listen != "" && t.port() != port || !t.hasLoopback() && !t.hasAny(ips) {
			continue
		}
		for _, other := range found {
			// it would have two votes
			if t.port() == other.port() && (listen != "" || t.hasAny(other.ips)) && !StandsForSeveral(t.member) &&
				!StandsForSeveral(other.member) {
				return nil, fmt.Errorf("members %q and %q are the same node: remove one of them", other.addr, t.addr)
			}
		}
		found = append(found, t)
		endpoints = append(endpoints, Endpoint{t.ownName(ips, h), cmp.Or(listen, t.listen())})
	}
	if len(endpoints) == 0 {
		endpoints = unresolved(h, targets, ips, listen, port)
	}
	if len(endpoints) > 0 {
		return endpoints, nil
	}
	advice := "set WithBindAddr to the address of this node"
	if listen != "" {
		advice = fmt.Sprintf("to listen on %q, set WithAdvertiseAddr to the address that other nodes dial", listen)
	}
	return nil, errors.Join(fmt.Errorf("none of the members %q is this node: %s", members, advice), err)
}

// unresolved returns an endpoint for a node whose name does not lead to it yet. In Kubernetes, a
// pod starts before its address is published. If one name begins with this machine's host name, it
// is this node's name. Otherwise the node has the name of its own address.
func unresolved(h Host, targets []target, ips []netip.Addr, listen, port string) []Endpoint {
	var named, open []target
	for _, t := range targets {
		if first, _, _ := strings.Cut(t.name, "."); h.Name != "" && first == strings.ToLower(h.Name) &&
			!StandsForSeveral(t.member) {
			named = append(named, t)
		}
		if len(t.ips) == 0 || StandsForSeveral(t.member) {
			open = append(open, t)
		}
	}
	if len(named) == 1 {
		return []Endpoint{{named[0].addr, cmp.Or(listen, net.JoinHostPort("", named[0].port()))}}
	}
	ip, ok := own(ips)
	if len(open) == 0 || !ok {
		return nil
	}
	if listen == "" {
		port = open[0].port()
	}
	return []Endpoint{{net.JoinHostPort(ip.String(), port), cmp.Or(listen, net.JoinHostPort("", port))}}
}

// memberAt returns the member that resolves to the address on which this node listens:
// the other nodes know this one by that name. Without such a member, this is a new node,
// and has the name of its address. So has a node that shares the name of a member with others.
func memberAt(h Host, members []string, listen string) string {
	if slices.Contains(members, listen) {
		return listen
	}
	host, port, _ := net.SplitHostPort(listen)
	ctx, cancel := context.WithTimeout(context.Background(), resolveTimeout)
	defer cancel()
	ips, err := h.resolve(ctx, host)
	if err != nil {
		return listen
	}
	for _, t := range h.lookUp(context.Background(), members) {
		if t.port() == port && t.hasAny(ips) {
			return t.ownName(ips, h)
		}
	}
	return listen
}

func (t target) hasAny(ips []netip.Addr) bool {
	return slices.ContainsFunc(t.ips, func(ip netip.Addr) bool { return slices.Contains(ips, ip) })
}

// ownName returns the address of this node, which is behind the target and has some of these
// addresses. If other nodes are behind the same name, the result is an IP address.
func (t target) ownName(ips []netip.Addr, h Host) string {
	machine, _ := h.addresses() // after an error, the IP address is right as well
	candidates := withoutLoopback(t.ips)
	i := slices.IndexFunc(candidates, func(ip netip.Addr) bool { return slices.Contains(ips, ip) })
	if i < 0 || !isSeveral(candidates) || !slices.ContainsFunc(candidates,
		func(ip netip.Addr) bool { return ip != candidates[i] && !isOwn(ip, machine) }) {
		return t.addr
	}
	return net.JoinHostPort(candidates[i].String(), t.port())
}

func (t target) hasLoopback() bool { return slices.ContainsFunc(t.ips, netip.Addr.IsLoopback) }

// listen returns the address on which the member listens if it is this node. Many an
// /etc/hosts maps a machine's own name to a loopback address, which other machines cannot
// reach. The node then listens on all interfaces. So does a node whose name has several addresses.
func (t target) listen() string {
	if _, err := netip.ParseAddr(t.name); err != nil && !StandsForSeveral(t.member) && t.name != "localhost" &&
		(t.hasLoopback() || isSeveral(t.ips)) {
		return net.JoinHostPort("", t.port())
	}
	return t.addr
}
