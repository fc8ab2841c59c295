package lifecycle

import (
	"testing"

	"github.com/inelpandzic/imdgo/internal/membership/quorum"
)

func TestSeedOfAnotherListIsNotCounted(t *testing.T) {
	s := newSubject("abc")
	x := s.response(newID("x", 1), Peer{})
	x.Seeds = letters("abx")
	expect(t, "attempt", has[RequestPromises](s.round(x)), false)
}

func TestOnlyDNSListsANodeInSeveralForms(t *testing.T) {
	listing := quorum.Listing{"a:6701": "a:6701", "10.0.0.2:6701": ""}
	expect(t, "quorum with DNS", seedList{isDynamic: true}.listedQuorum(listing), 1)
	expect(t, "quorum of a static list", seedList{}.listedQuorum(listing), 2)
}
