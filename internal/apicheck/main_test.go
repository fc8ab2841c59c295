package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

const first = `package lib

const Port = 6701

type Clock interface{ Now() int }

type Option interface{ apply() }

type Stats struct{ Hits int }

type Map[K comparable] struct{ size *int }

func Open[K comparable](name string) *Map[K] { return nil }

func (Stats) String() string { return "" }

func (*Map[K]) Get(key K) bool { return false }
`

// repository has a module in a subdirectory, whose API is recorded and committed.
type repository struct {
	*testing.T
	dir string
}

func newRepository(t *testing.T) repository {
	if _, err := exec.LookPath("git"); err != nil {
		t.Skip(err)
	}
	r := repository{t, filepath.Join(t.TempDir(), "lib")}
	if err := os.Mkdir(r.dir, 0o700); err != nil {
		t.Fatal(err)
	}
	r.write("go.mod", "module example.com/lib\ngo 1.25\n")
	r.write("lib.go", first)
	r.git("init", "..")
	r.git("commit", "--allow-empty", "-m", "Begin")
	r.want(true, "")
	r.git("add", ".")
	r.git("commit", "-m", "Record")
	return r
}

func (r repository) write(name, text string) {
	if err := os.WriteFile(filepath.Join(r.dir, name), []byte(text), 0o600); err != nil {
		r.Fatal(err)
	}
}

func (r repository) git(args ...string) {
	settings := strings.Fields("-c user.name=Ada -c user.email=ada@example.com -c commit.gpgSign=false " +
		"-c tag.gpgSign=false -c core.hooksPath=none")
	if _, err := run(r.dir, "git", append(settings, args...)...); err != nil {
		r.Fatal(err)
	}
}

// want runs the check, and expects an error with this text, or none if the text is empty.
func (r repository) want(record bool, text string) {
	r.Helper()
	_, err := check(r.dir, record)
	if (err == nil) != (text == "") || err != nil && !strings.Contains(err.Error(), text) {
		r.Errorf("got the error %v, want %q", err, text)
	}
}

func TestWithoutTagsTheFileIsThePromise(t *testing.T) {
	r := newRepository(t)
	const lost, grown = "has lost", "has grown"
	for _, change := range []struct{ old, new, want string }{
		{"func Open", "func open", lost},
		{"name string", "name string, more ...int", lost},
		{"Open[K comparable]", "Open[K ~string]", lost},
		{"Get(key K) bool", "Get(key K) any", lost},
		{"6701", "6702", lost},
		{"Hits int", "Hits uint", lost},
		{"Hits int", "Hits int; Names []string", lost}, // == no longer compiles
		{"Now() int", "Now() int; Since() int", lost},  // a user's Clock lacks the method
		{"(Stats) String", "(*Stats) String", lost},
		{"Hits int", "Hits, Misses int", grown},
		{"apply()", "apply(); String() string", grown},
		{"name string", "title string", ""},
		{"size *int", "size *int; keys []K", ""},
	} {
		t.Run(change.new, func(t *testing.T) {
			r := repository{t, r.dir}
			r.write("lib.go", strings.Replace(first, change.old, change.new, 1))
			r.want(false, change.want)
		})
	}
}

func TestRecordingCannotTakeBackARelease(t *testing.T) {
	r := newRepository(t)
	for _, tag := range []string{"v1.0.0", "lib/v0.9.0", "lib/v1.0.0-rc.1"} { // none is a release of lib
		r.git("tag", tag)
	}
	r.write("lib.go", strings.Replace(first, "Port", "DefaultPort", 1))
	r.want(true, "")

	r.git("tag", "lib/v1.0.0")
	r.want(false, "programs for lib/v1.0.0 would no longer build")
	r.want(true, "const Port")

	r.write("lib.go", first+"const DefaultPort = Port")
	r.want(true, "")
	r.want(false, "")
}
