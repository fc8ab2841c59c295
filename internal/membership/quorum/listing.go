package quorum

import (
	"net/netip"
	"slices"
)

// A Listing maps each address at which a seed may run to the name of the node that responded there, or to "" if none
// did. It is empty if the length of a static list decides the bootstrap quorum.
//
// Bootstrap and recovery need a majority of the listed nodes, because the configured quorum is only a majority of
// the smallest deployment. Scenario: 30 pods with a quorum of 2 start in two network partitions.
type Listing map[string]string

// Quorum returns the size of a majority of the nodes that DNS lists, or 0 if there are none.
//
// A node can be listed by an IPv4 address, an IPv6 address and a host name, and respond at only one of them, so
// only the most numerous form of address counts. Within a form, each unresponsive address may be another node.
func (l Listing) Quorum() int {
	type node struct {
		form       int // the length of the IP address in bits, or 0 for a host name
		name, addr string
	}
	seen := make(map[node]bool)
	byForm := make(map[int]int)
	nodes := 0
	for addr, name := range l {
		ip, _ := netip.ParseAddrPort(addr) // a host name yields the zero value
		n := node{form: ip.Addr().BitLen(), name: name}
		if name == "" {
			n.addr = addr
		}
		if !seen[n] {
			seen[n] = true
			byForm[n.form]++
			nodes = max(nodes, byForm[n.form])
		}
	}
	return min(nodes, Majority(nodes))
}

// Count returns how many of the named nodes are listed.
func (l Listing) Count(names []string) int {
	listed := make(map[string]bool)
	for _, name := range l {
		if name != "" && slices.Contains(names, name) {
			listed[name] = true
		}
	}
	return len(listed)
}
