// Package transcript runs the tests in the files testdata/*.txt. A line that begins with > is a
// command, the indented lines below are its effects, and all other lines explain them.
//
// go test -rewrite writes the present effects into the files. Read the difference before a commit.
package transcript

import (
	"flag"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
)

var rewrite = flag.Bool("rewrite", false, "write the effects of the commands into testdata/*.txt")

const indent = "    "

// Run runs each file in a synctest bubble. begin returns the function that carries out a command.
func Run(t *testing.T, begin func(*testing.T) func(verb string, args []string) (effects []string)) {
	paths, _ := filepath.Glob("testdata/*.txt")
	if len(paths) == 0 {
		t.Fatal("there is no transcript")
	}
	for _, path := range paths {
		t.Run(filepath.Base(path), func(t *testing.T) {
			want, err := os.ReadFile(path)
			if err != nil {
				t.Fatal(err)
			}
			var got string
			synctest.Test(t, func(t *testing.T) { got = play(string(want), begin(t)) })
			if *rewrite {
				want, err = []byte(got), os.WriteFile(path, []byte(got), 0o644)
			}
			if err != nil || got != string(want) {
				t.Errorf("the effects differ from those in %s (error: %v):\n%s", path, err, got)
			}
		})
	}
}

// play returns a transcript with the present effects of its commands.
func play(text string, do func(string, []string) []string) string {
	var b strings.Builder
	for line := range strings.Lines(text) {
		if !strings.HasPrefix(line, indent) {
			b.WriteString(line)
		}
		if words := strings.Fields(line); strings.HasPrefix(line, "> ") {
			for _, effect := range do(words[1], words[2:]) {
				b.WriteString(indent + effect + "\n")
			}
		}
	}
	return b.String()
}
