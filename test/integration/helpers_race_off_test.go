//go:build !race

package integration

// raceDetector reports whether the race detector is on.
const raceDetector = false
