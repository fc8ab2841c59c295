//go:build nextversion

package protocol

// Newest is the highest protocol version that this program reads and writes.
const Newest = Trial
