package lint

import (
	"go/ast"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// TestErrorsNameThePackage checks that all errors are distinct and start with the package name.
func TestErrorsNameThePackage(t *testing.T) {
	all := []error{imdgo.ErrNotFound, imdgo.ErrClosed, imdgo.ErrNoLeader, imdgo.ErrTimeout, imdgo.ErrUnknownOutcome,
		imdgo.ErrTooLarge, imdgo.ErrAborted, imdgo.ErrRejected,
		imdgo.ErrFull, imdgo.ErrMapMismatch, imdgo.ErrRemoved, imdgo.ErrStale, imdgo.ErrInvalid, imdgo.ErrDiverged}
	texts := make(map[string]bool)
	for _, err := range all {
		text := err.Error()
		if !strings.HasPrefix(text, "imdgo: ") || texts[text] {
			t.Errorf("error %q", text)
		}
		texts[text] = true
	}
}

// TestPublicSignaturesHaveNoInternalTypes checks that users can name every type in the API.
func TestPublicSignaturesHaveNoInternalTypes(t *testing.T) {
	testtier.Standard(t)
	internals := []string{"command.", "node.", "transport.", "fsm.", "store.", "forward.", "value.", "manage."}
	for dir, known := range map[string]string{".": "\nfunc New(", "./monitor": "\ntype Member struct"} {
		cmd := exec.Command("go", "doc", "-all", dir)
		cmd.Dir = root
		out, err := cmd.Output()
		if err != nil {
			t.Fatal(err)
		}
		if !strings.Contains(string(out), known) {
			t.Fatalf("go doc does not show the public API:\n%s", out)
		}
		for line := range strings.Lines(string(out)) {
			signature := strings.HasPrefix(line, "func ") || strings.HasPrefix(line, "type ")
			for _, internal := range internals {
				if signature && strings.Contains(line, internal) {
					t.Errorf("an internal type in the public API: %s", line)
				}
			}
		}
	}
}

// maxNames is the maximum number of exported constants, functions, types and variables in package imdgo, so
// that New, OpenMap, Get and Set stay easy to find.
const maxNames = 89

func TestPublicAPIStaysSmall(t *testing.T) {
	testtier.Standard(t)
	_, ours := listPackages(t)
	_, files := parsePackage(t, ours["."])
	var names []string
	add := func(id *ast.Ident) {
		if id.IsExported() {
			names = append(names, id.Name)
		}
	}
	for _, f := range files {
		for _, d := range f.Decls {
			if fn, ok := d.(*ast.FuncDecl); ok && fn.Recv == nil {
				add(fn.Name)
			}
			g, _ := d.(*ast.GenDecl)
			if g == nil {
				continue
			}
			for _, s := range g.Specs {
				switch s := s.(type) {
				case *ast.TypeSpec:
					add(s.Name)
				case *ast.ValueSpec:
					for _, id := range s.Names {
						add(id)
					}
				}
			}
		}
	}
	if len(names) > maxNames || len(names) < maxNames/2 {
		t.Errorf("package imdgo exports %d names, and the maximum is %d: %q", len(names), maxNames, names)
	}
}

// TestRootPackageStaysSmall checks that the root package remains a thin API over the engine in
// internal. It counts the files of all build tags.
func TestRootPackageStaysSmall(t *testing.T) {
	const maxFiles, maxLines = 12, 600
	files, _ := filepath.Glob(filepath.Join(root, "*.go")) // the pattern is valid
	files = slices.DeleteFunc(files, func(name string) bool { return strings.HasSuffix(name, "_test.go") })
	if len(files) == 0 || len(files) > maxFiles {
		t.Errorf("package imdgo has %d files, want 1 to %d", len(files), maxFiles)
	}
	for _, file := range files {
		if lines := strings.Count(readSource(t, file), "\n"); lines > maxLines {
			t.Errorf("%s has %d lines, want at most %d", filepath.Base(file), lines, maxLines)
		}
	}
}
