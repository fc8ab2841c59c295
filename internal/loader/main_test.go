package loader_test

import (
	"runtime/debug"
	"testing"
)

func TestMain(m *testing.M) {
	debug.SetGCPercent(400) // the clusters allocate a lot and retain little
	m.Run()
}
