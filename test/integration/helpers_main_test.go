package integration

import (
	"flag"
	"log"
	"os"
	"runtime/debug"
	"testing"

	"go.uber.org/goleak"
)

func TestMain(m *testing.M) {
	flag.Parse()
	if testing.Short() {
		return // the package contains no unit tests
	}
	// The tests allocate a lot and retain little, so a higher GOGC saves a third of the CPU time. Child
	// processes that measure memory set their own GOGC.
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(400)
	}
	if err := os.Unsetenv("IMDGO_SECRET"); err != nil { // the developer's own
		log.Fatal(err)
	}
	goleak.VerifyTestMain(m)
}
