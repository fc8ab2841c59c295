//go:build nextlevel

package protocol

// Newest is the highest level that this program reads and writes.
const Newest = Trial
