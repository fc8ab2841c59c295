package release

import (
	"slices"
	"testing"
	"time"
)

func identify(t *testing.T, defaultTTL time.Duration) Release {
	t.Helper()
	r, err := Identify(defaultTTL)()
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func TestConfigurationChangesTheVersion(t *testing.T) {
	first := identify(t, 0)
	if again := identify(t, 0); again != first {
		t.Errorf("one configuration has the releases %v and %v", first, again)
	}
	withTTL := identify(t, time.Hour)
	t.Setenv(Variable, "new feature flags")
	for _, r := range []Release{withTTL, identify(t, 0)} {
		if r.Program != first.Program || r.Version == first.Version {
			t.Errorf("got %#v after %#v, want another version of the same program", r, first)
		}
	}
}

// The record outlives the release of imdgo that wrote it, and the next one must recognize its own program there.
func TestRecordKeepsItsFormat(t *testing.T) {
	const stored = "\x51\xd8\xe9\x99\x01\x02\x03\x04"
	want := []Release{{Program: hash(""), Version: 0x01020304}}
	if data, err := encode(want); string(data) != stored || err != nil {
		t.Errorf("encode returned %q, %v; want %q", data, err, stored)
	}
	for _, data := range []string{stored, stored + "\x00"} {
		if got, err := decode([]byte(data)); !slices.Equal(got, want) || err != nil {
			t.Errorf("decode(%q) returned %v, %v; want %v", data, got, err, want)
		}
	}
}

func TestReleaseEndsOnlyBesideAnotherOfItsProgram(t *testing.T) {
	old, next, job := Release{1, 1}, Release{1, 2}, Release{2, 1}
	for name, c := range map[string]struct {
		recorded, running []Release
		want              bool
	}{
		"a rollout":                 {[]Release{old}, []Release{old, next}, false},
		"its end":                   {[]Release{job, old, next}, []Release{next}, true},
		"a restart of all as a new": {[]Release{old}, []Release{next}, true},
		"only another program runs": {[]Release{old}, []Release{job}, false},
		"a job has finished":        {[]Release{old, job}, []Release{old}, false},
	} {
		ended, hasEnded := findEnded(c.recorded, c.running)
		if hasEnded != c.want || (hasEnded && ended != old) {
			t.Errorf("%s: findEnded returned %#v, %v", name, ended, hasEnded)
		}
	}
}
