package main

import (
	"testing"

	"github.com/inelpandzic/imdgo/test/system/chaos/bugs"
)

func TestHuntStartsAtTheSeedOfTheBug(t *testing.T) {
	for _, test := range []struct{ flag, listed, want uint64 }{
		{flag: 0, listed: 956, want: 956},
		{flag: 0, listed: 0, want: 1},
		{flag: 1, listed: 956, want: 1},
	} {
		got := options{seed: test.flag}.forBug(bugs.Bug{Seed: test.listed}).seed
		if got != test.want {
			t.Errorf("with -seed %d, the search for a bug with seed %d starts at %d, want %d",
				test.flag, test.listed, got, test.want)
		}
	}
}

func TestHuntRejectsAnUnknownBug(t *testing.T) {
	_, err := selectBugs(bugs.All[0].Name + ",misspelled")
	const want = `bug "misspelled" is not in bugs.txt`
	if err == nil || err.Error() != want {
		t.Errorf("selectBugs returned %v, want %s", err, want)
	}
}
