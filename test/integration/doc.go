// Package integration tests whole clusters through the public API: leader changes, partitions,
// restarts, damaged and full disks, and memory limits.
//
// Most tests run in a synctest bubble, where elections and timeouts take no real time. Time passes
// in a bubble only while all goroutines wait, so each loop in a test must sleep.
//
// A test that takes more than a third of a second belongs to the long tier (see package testtier),
// unless it is the only one for its feature.
package integration
