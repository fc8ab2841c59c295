//go:build !nextlevel

package level

// Newest is the highest level that this program reads and writes.
const Newest = latest
