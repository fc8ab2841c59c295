//go:build !chaos

// Package failpoint marks points in the code at which test/system/chaos can inject faults.
//
// Randomly timed faults rarely hit a window of a microsecond. [At] names such a window, so that the harness
// can pause, kill or isolate a node there, or repeat a step.
//
// Failpoints are enabled only by the build tag chaos. Otherwise At returns false, and the compiler removes
// the code that depends on it. Its arguments are still evaluated, so they must be cheap.
package failpoint

// At marks a point at which the harness may inject a fault. The node argument is the node's clock source,
// which tells the node apart from other nodes in the process. At reports whether the caller must repeat the
// preceding step.
func At(point string, node any) (again bool) { return false }

// SetHook does nothing without the build tag chaos.
func SetHook(func(point string, node any) (again bool)) {}

// Threshold returns usual, or with the build tag chaos, low. It lets the harness's small workloads reach the code
// beyond a large threshold.
func Threshold(usual, low int64) int64 { return usual }
