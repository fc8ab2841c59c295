// Package delay runs a process in a network namespace of its own, in which packets take time. It requires Linux and
// root privileges, and changes nothing outside that namespace.
//
// Not every kernel has netem, and the timers of package testnet round a delay up to a millisecond.
package delay

import "net/netip"

// Inside the namespace, a server that listens on Local is reached through the delay at the same port of Remote.
var (
	Local  = netip.MustParseAddr("10.79.0.1")
	Remote = netip.MustParseAddr("10.79.0.2")
)
