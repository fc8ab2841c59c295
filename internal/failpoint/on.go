//go:build chaos

package failpoint

import "sync/atomic"

var hook atomic.Pointer[func(point string, node any) bool]

// SetHook installs the function that [At] calls.
func SetHook(at func(point string, node any) (again bool)) { hook.Store(&at) }

// At calls the installed hook, if any, and reports whether the caller must repeat the preceding step.
func At(point string, node any) (again bool) {
	at := hook.Load()
	return at != nil && (*at)(point, node)
}

// Threshold returns low.
func Threshold(usual, low int64) int64 { return low }
