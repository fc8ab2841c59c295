package lint

import (
	"go/ast"
	"go/parser"
	"go/token"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// TestStateMachineIsPure checks that the state machine uses no clock, randomness, goroutines or network,
// because the same log must produce the same state on every node. One file may use a random seed: the hash
// of a node's index is not part of the state, and the seed defends against deliberate key collisions.
func TestStateMachineIsPure(t *testing.T) {
	const seeded, seed = "internal/store/index.go", "imports hash/maphash"
	_, ours := listPackages(t)
	allowed := []string{"time.Duration"}
	for _, dir := range []string{"fsm", "internal/store", "internal/encoding/command", "eviction"} {
		p, ok := ours[dir]
		if !ok {
			t.Fatalf("there is no package %s", dir)
		}
		fset, files := parsePackage(t, p)
		for _, f := range files {
			for _, f := range findImpurities(f, allowed) {
				if f.text == seed && dir+"/"+filepath.Base(fset.Position(f.pos).Filename) == seeded {
					continue
				}
				t.Errorf("%s: %s", fset.Position(f.pos), f.text)
			}
		}
	}
}

// TestLifecycleIsPure checks that package lifecycle leaves time, randomness, concurrency and I/O to its driver. Its
// transcripts and its model test rely on that.
func TestLifecycleIsPure(t *testing.T) {
	const dir = "internal/membership/lifecycle"
	_, ours := listPackages(t)
	p, ok := ours[dir]
	if !ok {
		t.Fatalf("there is no package %s", dir)
	}
	fset, files := parsePackage(t, p)
	for _, f := range files {
		for _, f := range findLifecycleImpurities(f) {
			t.Errorf("%s: %s", fset.Position(f.pos), f.text)
		}
	}
}

// lifecycleImports lists the packages that package lifecycle may import. It may use only the listed names of a package
// that is not entirely pure.
var lifecycleImports = map[string][]string{
	"cmp": nil, "errors": nil, "slices": nil, "strconv": nil, "strings": nil,

	"fmt":  {"Errorf", "Sprint", "Sprintf"},
	"time": {"Duration", "Time", "Millisecond", "Second", "Minute"},

	module + "/internal/encoding/protocol": nil,
	module + "/internal/errs":              nil,
	module + "/internal/membership/quorum": nil,
	module + "/internal/transport":         {"NodeID", "NewNodeID", "ClusterID", "Incarnation"},
}

// findLifecycleImpurities is stricter than findImpurities: it rejects all that is not known to be pure.
func findLifecycleImpurities(f *ast.File) (found []finding) {
	allowed := make(map[string][]string) // by package name
	for _, spec := range f.Imports {
		importPath, _ := strconv.Unquote(spec.Path.Value)
		names, ok := lifecycleImports[importPath]
		allowed[path.Base(importPath)] = names
		if !ok || spec.Name != nil {
			found = append(found, finding{spec.Pos(), "imports " + importPath})
		}
	}
	ast.Inspect(f, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.GoStmt:
			found = append(found, finding{n.Pos(), "starts a goroutine"})
		case *ast.ChanType, *ast.SelectStmt:
			found = append(found, finding{n.Pos(), "uses a channel"})
		case *ast.MapType:
			found = append(found, finding{n.Pos(), "uses a map, whose order is random, and which copies would share"})
		case *ast.CallExpr:
			if method, ok := n.Fun.(*ast.SelectorExpr); ok && method.Sel.Name == "Successor" {
				found = append(found, finding{n.Pos(), "calls Successor, which is random"})
			}
		case *ast.SelectorExpr:
			x, ok := n.X.(*ast.Ident)
			if ok && allowed[x.Name] != nil && !slices.Contains(allowed[x.Name], n.Sel.Name) {
				found = append(found, finding{n.Pos(), "uses " + x.Name + "." + n.Sel.Name})
			}
		}
		return true
	})
	return found
}

func TestFindLifecycleImpurities(t *testing.T) {
	for _, source := range []string{
		`import "sync"`,
		`import "math/rand/v2"`,
		`import clock "time"`,
		`import "time"; var _ = time.Now`,
		`import "fmt"; var _ = fmt.Println`,
		`import "` + module + `/internal/transport"; var _ = transport.NewIncarnation()`,
		`var _ = c.Successor()`,
		`var _ chan int`,
		`var _ map[int]int`,
		`func f() { go f() }`,
	} {
		f, err := parser.ParseFile(token.NewFileSet(), "p.go", "package p; "+source, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		if found := findLifecycleImpurities(f); len(found) != 1 {
			t.Errorf("%s: found %v, want one impurity", source, found)
		}
	}
}

type finding struct {
	pos  token.Pos
	text string
}

// findImpurities finds the places where the behavior of f can depend on more than its input.
func findImpurities(f *ast.File, allowed []string) (found []finding) {
	for _, spec := range f.Imports {
		importPath, _ := strconv.Unquote(spec.Path.Value)
		switch strings.Split(importPath, "/")[0] {
		case "net", "os", "syscall", "context", "log":
			found = append(found, finding{spec.Pos(), "imports " + importPath})
		}
		if strings.HasPrefix(importPath, "math/rand") || importPath == "crypto/rand" || importPath == "hash/maphash" {
			found = append(found, finding{spec.Pos(), "imports " + importPath})
		}
		if spec.Name != nil && importPath == "time" {
			found = append(found, finding{spec.Pos(), "imports time under another name, which hides its use " +
				"from this test"})
		}
	}
	ast.Inspect(f, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.GoStmt:
			found = append(found, finding{n.Pos(), "starts a goroutine"})
		case *ast.SelectorExpr:
			if x, ok := n.X.(*ast.Ident); ok && x.Name == "time" && !isTimeUnit(n.Sel.Name) &&
				!slices.Contains(allowed, "time."+n.Sel.Name) {
				found = append(found, finding{n.Pos(), "uses time." + n.Sel.Name})
			}
		}
		return true
	})
	return found
}

func isTimeUnit(name string) bool {
	return slices.Contains([]string{"Nanosecond", "Microsecond", "Millisecond", "Second", "Minute", "Hour"}, name)
}

// TestFindImpurities checks that findImpurities detects each kind of violation.
func TestFindImpurities(t *testing.T) {
	const source = `package p
import ("math/rand/v2"; "net"; "time")
var a, b = time.Now(), time.Second
func f(d time.Duration) { go f(d); time.Sleep(d) }`
	f, err := parser.ParseFile(token.NewFileSet(), "p.go", source, parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, f := range findImpurities(f, []string{"time.Duration"}) {
		got = append(got, f.text)
	}
	want := []string{"imports math/rand/v2", "imports net", "uses time.Now", "starts a goroutine", "uses time.Sleep"}
	if !slices.Equal(got, want) {
		t.Errorf("found %q, want %q", got, want)
	}
}
