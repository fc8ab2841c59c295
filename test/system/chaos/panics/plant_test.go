package panics

import (
	"bytes"
	"encoding/json"
	"flag"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

var functions = flag.Int("functions", 0, "the number of functions to test per package; 0 skips the test")

// unreachable lists the packages that a service uses only in New, or that only cmd/imdgo or an operator uses.
var unreachable = []string{"internal/config/memlimit", "internal/manage/openapi", "internal/membership/operator"}

// root is the directory of the instrumented module.
const root = "../../../.."

// hookSource declares the hook that every function of imdgo calls first. Package service sets the hook, and
// decides which call panics.
const hookSource = `
// Enter is called by all functions.
var Enter = func(function string) {}
`

// TestServiceSurvivesAnyPanic builds package service against an imdgo in which any function can panic, and
// runs the service once for each selected function.
func TestServiceSurvivesAnyPanic(t *testing.T) {
	if *functions == 0 {
		t.Skip("needs -functions; see the package comment")
	}
	service := build(t)
	reached := slices.Sorted(slices.Values(strings.Fields(run(t, service, ""))))
	byPackage := make(map[string][]string)
	for _, name := range reached {
		dir, _, _ := strings.Cut(name, ":")
		byPackage[dir] = append(byPackage[dir], name)
	}
	for _, dir := range packages(t) {
		if len(byPackage[dir]) == 0 && !slices.Contains(unreachable, dir) {
			t.Errorf("the service reaches no function of package %s", dir)
		}
		choose := rand.New(rand.NewPCG(1, 1))
		choose.Shuffle(len(byPackage[dir]), func(i, j int) {
			all := byPackage[dir]
			all[i], all[j] = all[j], all[i]
		})
		for _, name := range byPackage[dir][:min(*functions, len(byPackage[dir]))] {
			t.Run(name, func(t *testing.T) { run(t, service, name) })
		}
	}
}

// run runs the service with a panic in the named function, and returns its output. If function is empty,
// the output lists the functions that the service reaches.
func run(t *testing.T, service, function string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), service, "-test.timeout", "2m", "-function", function)
	var out, report bytes.Buffer
	cmd.Stdout, cmd.Stderr = &report, &out
	if err := cmd.Run(); err != nil {
		t.Errorf("%v\n%s%s", err, out.Bytes(), report.Bytes())
	}
	return out.String()
}

// packages returns the directories of the packages that are linked into users' programs.
func packages(t *testing.T) (dirs []string) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "go", "list", "-deps", "-f",
		"{{if .Module}}{{.Module.Path}} {{.ImportPath}}{{end}}",
		"./admin")
	cmd.Dir = root
	out, err := cmd.Output()
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(out)) {
		module, path, _ := strings.Cut(strings.TrimSpace(line), " ")
		dir := strings.TrimPrefix(strings.TrimPrefix(path, module), "/")
		// Skip the two packages that catch and inject the panics.
		if module == "github.com/inelpandzic/imdgo" && dir != "internal/panics" && dir != "internal/failpoint" {
			dirs = append(dirs, dir)
		}
	}
	return dirs
}

// build builds the test binary of package service, and returns its path.
func build(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	top, err := filepath.Abs(root)
	if err != nil {
		t.Fatal(err)
	}
	replaced := make(map[string]string)
	replace := func(file string, text []byte) {
		to := filepath.Join(dir, fmt.Sprint(len(replaced), ".go"))
		if err := os.WriteFile(to, text, 0o600); err != nil {
			t.Fatal(err)
		}
		replaced[file] = to
	}
	for _, p := range packages(t) {
		files, err := filepath.Glob(filepath.Join(top, p, "*.go"))
		if err != nil {
			t.Fatal(err)
		}
		for _, file := range files {
			if text := instrument(t, file, p); text != nil {
				replace(file, text)
			}
		}
	}
	hook := filepath.Join(top, "internal/failpoint/off.go")
	text, err := os.ReadFile(hook)
	if err != nil {
		t.Fatal(err)
	}
	replace(hook, append(text, hookSource...))
	overlay, err := json.Marshal(map[string]any{"Replace": replaced})
	if err != nil {
		t.Fatal(err)
	}
	file, program := filepath.Join(dir, "overlay.json"), filepath.Join(dir, "service")
	if err := os.WriteFile(file, overlay, 0o600); err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), "go", "test", "-c", "-vet=off", "-tags", "planted", "-overlay", file,
		"-o", program,
		"./service")
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	return program
}

// instrument returns the source of a file with a call of the hook at the start of each function, or nil if
// the file needs no change.
func instrument(t *testing.T, file, dir string) []byte {
	t.Helper()
	src, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	fset := token.NewFileSet()
	f, err := parser.ParseFile(fset, file, src, parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	offset := func(p token.Pos) int { return fset.Position(p).Offset }
	planted, last := []byte(nil), offset(f.Name.End())
	planted = append(planted, src[:last]...)
	planted = append(planted, `; import passage "github.com/inelpandzic/imdgo/internal/failpoint"`...)
	count := 0
	for _, d := range f.Decls {
		d, isFunc := d.(*ast.FuncDecl)
		if !isFunc || d.Body == nil || d.Name.Name == "init" {
			continue
		}
		at := offset(d.Body.Lbrace) + 1
		for _, s := range d.Body.List { // insert the hook after the deferred calls that catch panics
			if s, isDefer := s.(*ast.DeferStmt); !isDefer || !catches(s) {
				break
			}
			at = offset(s.End())
		}
		planted = append(planted, src[last:at]...)
		planted = fmt.Appendf(planted, "; passage.Enter(%q);", dir+":"+nameOf(d))
		last = at
		count++
	}
	if strings.HasSuffix(file, "_test.go") || count == 0 {
		return nil
	}
	return append(planted, src[last:]...)
}

// catches reports whether a deferred call catches panics.
func catches(s *ast.DeferStmt) bool {
	name := types.ExprString(s.Call.Fun)
	return strings.HasPrefix(name, "panics.") || name == "errs.Catch"
}

// nameOf returns a function's name, qualified by its receiver type.
func nameOf(d *ast.FuncDecl) string {
	if d.Recv == nil {
		return d.Name.Name
	}
	receiver, _, _ := strings.Cut(strings.TrimPrefix(types.ExprString(d.Recv.List[0].Type), "*"), "[")
	return receiver + "." + d.Name.Name
}

func TestNameOf(t *testing.T) {
	f, err := parser.ParseFile(token.NewFileSet(), "", "package p; func f(){}; func (*T[K, V]) m(){}; func (T) n(){}",
		0)
	if err != nil {
		t.Fatal(err)
	}
	var names []string
	for _, d := range f.Decls {
		names = append(names, nameOf(d.(*ast.FuncDecl)))
	}
	if !slices.Equal(names, []string{"f", "T.m", "T.n"}) {
		t.Errorf("got names %q, want f, T.m and T.n", names)
	}
}
