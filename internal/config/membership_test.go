package config

import (
	"strings"
	"testing"
)

func TestOnlyTheSparePortsOfTheGuideAreNotExpectedMembers(t *testing.T) {
	for _, test := range []struct {
		members string
		minimum int
		dataDir string
		want    int
	}{
		{"a:1 a:2", 1, "", 1},
		{"a:1 a:2 b:1 b:2", 1, "", 2},
		{"a:1 a:2 b:1 b:2 c:1 c:2", 3, "", 3},

		{"a:1 a:2", 0, "", 2},
		{"a:1 a:2", 1, "data", 2},
		{"a:1 a:2 b:1 b:2", 2, "", 4},
		{"a:1 a:2 a:3 b:1", 1, "", 4},
		{"a:1 b:1", 1, "", 2},
	} {
		c := Config{Members: strings.Fields(test.members), DataDir: test.dataDir}
		c.Membership.MinInstances = test.minimum
		if got := c.ExpectedMembers(); got != test.want {
			t.Errorf("%+v: got %d", test, got)
		}
	}
}
