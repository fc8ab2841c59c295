package lint

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"slices"
	"strings"
	"testing"

	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// TestPanicsStayInside checks that a panic in imdgo can neither crash the process nor leave a mutex locked:
// package panics starts all goroutines, and every lock is released by a deferred call.
func TestPanicsStayInside(t *testing.T) {
	testtier.Standard(t)
	// The library imports neither of the last two; depguard enforces that.
	exempt := []string{"internal/panics", "internal/subprocess", "internal/testutil/testca"}
	_, ours := listPackages(t)
	for dir, p := range ours {
		if !isLibrary(dir) || slices.Contains(exempt, dir) {
			continue
		}
		fset, files := parsePackage(t, p)
		for _, f := range files {
			for _, f := range findUnguarded(f) {
				t.Errorf("%s: %s", fset.Position(f.pos), f.text)
			}
		}
	}
}

// findUnguarded finds the places in f where a panic would not be contained.
func findUnguarded(f *ast.File) (found []finding) {
	ast.Inspect(f, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.FuncDecl:
			takesLockForCaller := n.Recv != nil && (n.Name.Name == "Lock" || n.Name.Name == "RLock")
			return !takesLockForCaller
		case *ast.GoStmt:
			found = append(found, finding{n.Pos(), "starts a goroutine: use panics.Group"})
		case *ast.DeferStmt:
			if strings.HasSuffix(types.ExprString(n.Call), ".Wait()") {
				found = append(found, finding{n.Pos(), "defers Wait, which keeps a panic waiting: use CatchAndWait"})
			}
		case *ast.SelectorExpr:
			if name := types.ExprString(n); name == "sync.WaitGroup" || name == "time.AfterFunc" {
				found = append(found, finding{n.Pos(), "uses " + name + ": use package panics"})
			}
		case *ast.CallExpr:
			if types.ExprString(n.Fun) == "context.AfterFunc" && !isCancelFunc(n.Args[1]) {
				found = append(found, finding{n.Pos(), "uses context.AfterFunc: use panics.AfterDone"})
			}
		case *ast.BlockStmt:
			found = append(found, findUndeferredUnlocks(n.List)...)
		case *ast.CaseClause:
			found = append(found, findUndeferredUnlocks(n.Body)...)
		case *ast.CommClause:
			found = append(found, findUndeferredUnlocks(n.Body)...)
		}
		return true
	})
	return found
}

// isCancelFunc reports whether f is named like a context.CancelFunc, which cannot panic.
func isCancelFunc(f ast.Expr) bool {
	name := types.ExprString(f)
	return name == "stop" || strings.HasSuffix(name, "cancel")
}

// findUndeferredUnlocks finds the locks that no deferred call releases.
func findUndeferredUnlocks(list []ast.Stmt) (found []finding) {
	for i, s := range list {
		e, ok := s.(*ast.ExprStmt)
		if !ok {
			continue
		}
		mutex, isLock := strings.CutSuffix(types.ExprString(e.X), "Lock()")
		if !isLock || !strings.HasSuffix(strings.TrimSuffix(mutex, "R"), ".") {
			continue
		}
		if i+1 < len(list) {
			if d, ok := list[i+1].(*ast.DeferStmt); ok && types.ExprString(d.Call) == mutex+"Unlock()" {
				continue
			}
		}
		found = append(found, finding{s.Pos(), "locks without a deferred unlock"})
	}
	return found
}

// TestFindUnguarded checks that findUnguarded detects each kind of violation.
func TestFindUnguarded(t *testing.T) {
	const source = `package p
func f() {
	go f()
	var w sync.WaitGroup
	time.AfterFunc(1, f)
	defer w.Wait()
	context.AfterFunc(ctx, f)
	context.AfterFunc(ctx, cancel)
	mu.RLock()
	f()
	mu.Lock()
	defer mu.Unlock()
}`
	f, err := parser.ParseFile(token.NewFileSet(), "p.go", source, parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, f := range findUnguarded(f) {
		got = append(got, strings.Fields(f.text)[0]+" "+strings.Fields(f.text)[1])
	}
	want := []string{"locks without", "starts a", "uses sync.WaitGroup:", "uses time.AfterFunc:", "defers Wait,",
		"uses context.AfterFunc:"}
	if !slices.Equal(got, want) {
		t.Errorf("found %q, want %q", got, want)
	}
}
