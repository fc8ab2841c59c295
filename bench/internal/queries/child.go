package queries

import (
	"testing"

	"github.com/inelpandzic/imdgo/bench/internal/virtual"
)

// A Host runs one workload in a child process.
type Host struct{}

// Measure runs [Measure] outside go test. It can be called once per process.
func (Host) Measure(w Workload, r *Result) (err error) {
	virtual.WithT(func(t *testing.T) { *r, err = Measure(t, w) })
	return err
}
