// Package virtual lets a program measure in virtual time, outside go test.
package virtual

import "testing"

// WithT calls f with the testing.T that testing/synctest requires. Only testing.Main can provide one, and only once per
// process. If f stops the test, as t.Fatal does, the process prints the failure and exits.
func WithT(f func(*testing.T)) {
	done := make(chan struct{})
	test := testing.InternalTest{Name: "bench", F: func(t *testing.T) {
		f(t)
		close(done)
		select {} // if the test returned, testing.Main would exit
	}}
	matchAll := func(_, _ string) (bool, error) { return true, nil }
	go testing.Main(matchAll, []testing.InternalTest{test}, nil, nil)
	<-done
}
