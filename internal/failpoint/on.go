//go:build chaos

package failpoint

import "sync/atomic"

var hook atomic.Pointer[func(point string, node any) bool]

// Aim has a function called at each point, see [At].
func Aim(at func(point string, node any) (again bool)) { hook.Store(&at) }

// At is a point at which the harness may break a node.
func At(point string, node any) (again bool) {
	at := hook.Load()
	return at != nil && (*at)(point, node)
}
