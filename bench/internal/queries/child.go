package queries

import "testing"

// A Host runs one workload in a child process.
type Host struct{}

// Measure runs [Measure] outside go test. Virtual time requires a testing.T, which only testing.Main can provide,
// and only once per process.
func (Host) Measure(w Workload, r *Result) (err error) {
	done := make(chan struct{})
	test := testing.InternalTest{Name: "queries", F: func(t *testing.T) {
		*r, err = Measure(t, w)
		close(done)
		select {} // if the test returned, testing.Main would exit before the reply is sent
	}}
	matchAll := func(_, _ string) (bool, error) { return true, nil }
	go testing.Main(matchAll, []testing.InternalTest{test}, nil, nil)
	<-done
	return err
}
