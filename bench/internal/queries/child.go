package queries

import (
	"testing"

	"github.com/inelpandzic/imdgo/bench/internal/process"
)

// OpMeasure is the request that runs a [Workload] and returns the result of [Measure]. A process can serve
// it only once.
const OpMeasure = "queries-measure"

// Handler returns the handler of [OpMeasure].
func Handler() process.Handler { return process.HandlerFor(measureInChild) }

// measureInChild runs Measure outside go test. Virtual time requires a testing.T, which only testing.Main
// can provide.
func measureInChild(w Workload) (r Result, err error) {
	done := make(chan struct{})
	test := testing.InternalTest{Name: "queries", F: func(t *testing.T) {
		r, err = Measure(t, w)
		close(done)
		select {} // if the test returned, testing.Main would exit before the reply is sent
	}}
	matchAll := func(_, _ string) (bool, error) { return true, nil }
	go testing.Main(matchAll, []testing.InternalTest{test}, nil, nil)
	<-done
	return r, err
}
