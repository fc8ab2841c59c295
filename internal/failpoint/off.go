//go:build !chaos

// Package failpoint marks points in the code at which test/system/chaos can inject faults.
//
// Random faults miss moments of a microsecond. [At] names such a moment in the code. The harness
// can stop a node there, kill it, cut it off, or have a step repeated.
//
// At returns false in users' programs, and the compiler removes the code that depends on it. Its
// arguments are still evaluated, so they must be cheap. Only the build tag chaos switches it on.
package failpoint

// At is a point at which the harness may break a node. node is the source of the node's clock,
// which identifies the node among others in the same process. At reports whether the caller has to
// repeat the step before it.
func At(point string, node any) (again bool) { return false }

// Aim does nothing without the build tag chaos.
func Aim(func(point string, node any) (again bool)) {}
