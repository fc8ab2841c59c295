package upgrade

import (
	"encoding/json"
	"fmt"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
)

// root is the repository's directory, and programs is the directory for the node binaries.
var root, programs string

func TestMain(m *testing.M) {
	var err error
	root, err = filepath.Abs("../../..")
	if err == nil {
		programs, err = os.MkdirTemp("", "upgrade")
	}
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(programs)
	m.Run()
}

// release is a build of the node, with the settings that it is deployed with.
type release struct {
	name    string
	program func() (path string, err error)
	flags   []string
	secret  string // the value of IMDGO_SECRET
	label   string // the value of IMDGO_RELEASE
}

// with returns r with additional flags of the node.
func (r release) with(flags ...string) release {
	r.flags = slices.Concat(r.flags, flags)
	return r
}

// withVariable returns r with a secret in its environment.
func (r release) withVariable() release {
	r.secret = "7d1e40b9c2a6f8355be09d47a3c1f6e28b74d05a9e3c62f1" // of these tests only
	return r
}

var (
	older = build("older", checkout)
	newer = build("newer", checkout, "-tags", "nextversion")
)

func checkout() (string, error) { return root, nil }

// build returns a release that is built on first use. source returns the directory to build from.
func build(name string, source func() (string, error), flags ...string) release {
	return release{name: name, program: sync.OnceValues(func() (string, error) {
		dir, err := source()
		if err != nil {
			return "", err
		}
		path := filepath.Join(programs, name+".exe")
		_, err = run(filepath.Join(dir, "test", "system", "upgrade"), "go",
			append(append([]string{"build", "-buildvcs=false", "-o", path}, flags...), "./node")...)
		return path, err
	})}
}

// export copies a tag or a commit of the repository to a new directory. It adds the checkout's node, so that the same
// program runs on both versions of imdgo, as a user's does.
func export(ref string) (dir string, err error) {
	dir, err = os.MkdirTemp(programs, "source")
	if err != nil {
		return "", err
	}
	if _, err := run(root, "git", "archive", "-o", dir+".tar", ref); err != nil {
		return "", err
	}
	if _, err := run(dir, "tar", "-xf", dir+".tar"); err != nil {
		return "", err
	}
	node := filepath.Join(dir, "test", "system", "upgrade", "node")
	if err := os.RemoveAll(node); err != nil {
		return "", err
	}
	return dir, os.CopyFS(node, os.DirFS("node"))
}

func run(dir, program string, args ...string) (string, error) {
	cmd := exec.Command(program, args...)
	cmd.Dir = dir
	out, err := cmd.CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%s %s: %w\n%s", program, strings.Join(args, " "), err, out)
	}
	return string(out), err
}

// patch returns a go build flag that replaces a piece of a file.
func patch(t *testing.T, file, piece, replacement string) string {
	t.Helper()
	file = filepath.Join(root, file)
	source, err := os.ReadFile(file)
	if err != nil || strings.Count(string(source), piece) != 1 {
		t.Fatalf("%s must contain %q exactly once: %v", file, piece, err)
	}
	patched, overlay := filepath.Join(t.TempDir(), "patched.go"), filepath.Join(t.TempDir(), "overlay.json")
	text, err := json.Marshal(map[string]any{"Replace": map[string]string{file: patched}})
	must(t, err)
	must(t, os.WriteFile(overlay, text, 0o600))
	must(t, os.WriteFile(patched, []byte(strings.Replace(string(source), piece, replacement, 1)), 0o600))
	return "-overlay=" + overlay
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
