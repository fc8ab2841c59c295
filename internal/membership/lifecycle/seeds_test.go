package lifecycle

import "testing"

func TestSeedOfAnotherListIsNotCounted(t *testing.T) {
	s := newSubject("abc")
	x := s.response(newID("x", 1), Peer{})
	x.Seeds = letters("abx")
	expect(t, "attempt", has[RequestPromises](s.round(x)), false)
}
