package bugs

import (
	"go/ast"
	"go/build"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
)

const root = "../../../.."

func TestParse(t *testing.T) {
	got, err := parse(`# a comment

bug first histories: a write is lost: silently
seed 21139
with loads,tags: sent twice
in fsm
- a
- b
+ 	c
in forward
- d

bug second simulated: it has no seed yet
with registers
`)
	want := []Bug{
		{
			Name: "first", Place: "histories", Text: "a write is lost: silently",
			Seed: 21139, Workloads: "loads,tags", Faults: "sent twice",
			patches: []*patch{
				{dir: "fsm", original: []string{"a", "b"}, replacement: []string{"\tc"}},
				{dir: "forward", original: []string{"d"}},
			},
		},
		{Name: "second", Place: "simulated", Text: "it has no seed yet", Workloads: "registers"},
	}
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("parse returned %+v, %v; want %+v", got, err, want)
	}
}

func TestParseRejectsMalformedLines(t *testing.T) {
	const bug = "bug name simulated: text\n"
	for _, test := range []struct{ list, want string }{
		{"seed 1", "bugs.txt:1: no bug has started"},
		{bug + "seed", `bugs.txt:2: seed "" is not a positive number`},
		{bug + "seed 0", `bugs.txt:2: seed "0" is not a positive number`},
		{bug + "seed 50,000", `bugs.txt:2: seed "50,000" is not a positive number`},
		{bug + "seeds 1", `bugs.txt:2: unknown keyword "seeds"`},
		{bug + "in fsm\n" + bug + "- a", "bugs.txt:4: no patch has started"},
	} {
		_, err := parse(test.list)
		if err == nil || err.Error() != test.want {
			t.Errorf("parse(%q) returned %v, want %s", test.list, err, test.want)
		}
	}
}

// TestPatchesApply checks that the code that each patch replaces occurs exactly once, and that the patched
// package type-checks. That takes milliseconds, whereas a build takes seconds.
func TestPatchesApply(t *testing.T) {
	files := token.NewFileSet()
	checker := types.Config{Importer: newImporter(t, files)}
	for _, b := range All {
		t.Run(b.Name, func(t *testing.T) {
			changed, err := b.plant(root)
			if len(changed) == 0 {
				t.Fatalf("the bug changes nothing: %v", err)
			}
			for path := range changed {
				dir := filepath.Dir(path)
				if _, err := checker.Check(dir, files, parsePackage(t, files, dir, changed), nil); err != nil {
					t.Error(err)
				}
			}
		})
	}
}

// newImporter returns an importer for imdgo's packages and their dependencies.
func newImporter(t *testing.T, files *token.FileSet) types.Importer {
	cmd := exec.CommandContext(t.Context(), "go", "-C", root, "list", "-export", "-deps", "-f",
		"{{.ImportPath}} {{.Export}}")
	cmd.Stderr = t.Output()
	out, err := cmd.Output()
	if err != nil {
		t.Fatal(err)
	}
	exports := map[string]string{}
	for line := range strings.Lines(string(out)) {
		path, file, _ := strings.Cut(strings.TrimSpace(line), " ")
		exports[path] = file
	}
	return importer.ForCompiler(files, "gc", func(path string) (io.ReadCloser, error) { return os.Open(exports[path]) })
}

// parsePackage parses a package, substituting the changed files.
func parsePackage(t *testing.T, files *token.FileSet, dir string, changed map[string]string) (all []*ast.File) {
	pkg, err := build.ImportDir(dir, 0)
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range pkg.GoFiles {
		var source any // nil selects the file on disk
		path := filepath.Join(dir, name)
		if text, ok := changed[path]; ok {
			source = text
		}
		f, err := parser.ParseFile(files, path, source, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, f)
	}
	return all
}
