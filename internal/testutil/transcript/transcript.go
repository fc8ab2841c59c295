// Package transcript runs the scripted tests in testdata/*.txt. A line that starts with > is a command, the
// indented lines below it are its expected effects, and all other lines are comments.
//
// Run go test -rewrite to update the files with the actual effects, and review the diff before committing.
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

// Run runs each file in a synctest bubble. It calls setup once per file to get the function that executes a
// command.
func Run(t *testing.T, setup func(*testing.T) func(verb string, args []string) (effects []string)) {
	paths, _ := filepath.Glob("testdata/*.txt")
	if len(paths) == 0 {
		t.Fatal("no transcripts in testdata")
	}
	for _, path := range paths {
		t.Run(filepath.Base(path), func(t *testing.T) {
			want, err := os.ReadFile(path)
			if err != nil {
				t.Fatal(err)
			}
			var got string
			synctest.Test(t, func(t *testing.T) { got = play(string(want), setup(t)) })
			if *rewrite {
				want = []byte(got)
				err = os.WriteFile(path, []byte(got), 0o644)
			}
			if err != nil || got != string(want) {
				t.Errorf("the effects differ from those in %s (error: %v):\n%s", path, err, got)
			}
		})
	}
}

// play executes a transcript's commands, and returns the transcript with their actual effects.
func play(text string, do func(string, []string) []string) string {
	var b strings.Builder
	for line := range strings.Lines(text) {
		if !strings.HasPrefix(line, indent) {
			b.WriteString(line)
		}
		if strings.HasPrefix(line, "> ") {
			words := strings.Fields(line)
			for _, effect := range do(words[1], words[2:]) {
				b.WriteString(indent + effect + "\n")
			}
		}
	}
	return b.String()
}
