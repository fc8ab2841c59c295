//go:build unix && (!linux || race)

package transport

import "syscall"

// The race detector learns from these two functions that a write precedes its read.
var sysRead, sysWrite = syscall.Read, syscall.Write
