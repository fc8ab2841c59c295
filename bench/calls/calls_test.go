package main

import (
	"encoding/json"
	"errors"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// The reasons why a public call has no row.
const (
	needsDeadMember = "it needs a member that has been unreachable for seconds, and cannot be repeated"
	needsLostQuorum = "it needs a cluster that has lost its quorum, and cannot be repeated"
)

var untimed = map[string]string{
	"Cluster.Remove":          needsDeadMember,
	"DELETE /v1/members/{id}": needsDeadMember,
	"imdgo remove":            needsDeadMember,
	"Cluster.Recover":         needsLostQuorum,
	"POST /v1/recover":        needsLostQuorum,
	"imdgo recover":           needsLostQuorum,
	"imdgo demo":              "it runs its own cluster, at the pace of a reader",
}

func TestEveryPublicCallHasARow(t *testing.T) {
	methods, functions := declarations(t)
	required := slices.Concat(methods, routes(t), subcommands(t))
	timed := map[string]bool{}
	for _, r := range allRows() {
		for _, name := range r.methods() {
			timed[name] = true
		}
	}
	for _, name := range required {
		if !timed[name] && untimed[name] == "" {
			t.Errorf("%s has no row", name)
		}
	}
	for name := range timed {
		if !slices.Contains(required, name) && !slices.Contains(functions, name) {
			t.Errorf("a row names %s, which does not exist", name)
		}
	}
	for name := range untimed {
		if timed[name] || !slices.Contains(required, name) {
			t.Errorf("%s needs no exception", name)
		}
	}
}

// declarations returns the exported methods and functions of the cache and its stores. It reads the source, because
// reflection cannot list the types of a package, and so would overlook a new one.
func declarations(t *testing.T) (methods, functions []string) {
	for dir, prefix := range map[string]string{
		".":                    "",
		"contrib/cachestore":   "cachestore.",
		"contrib/sessionstore": "sessionstore.",
	} {
		for _, fn := range exportedFuncs(t, filepath.Join("../..", dir)) {
			switch receiver := receiverOf(fn); {
			case receiver == "":
				functions = append(functions, prefix+fn.Name.Name)
			case prefix != "" && receiver == "Store":
				methods = append(methods, prefix+fn.Name.Name)
			case ast.IsExported(receiver):
				methods = append(methods, prefix+receiver+"."+fn.Name.Name)
			}
		}
	}
	return methods, functions
}

func exportedFuncs(t *testing.T, dir string) (funcs []*ast.FuncDecl) {
	paths, err := filepath.Glob(filepath.Join(dir, "*.go"))
	if err != nil {
		t.Fatal(err)
	}
	for _, path := range slices.DeleteFunc(paths, func(p string) bool { return strings.HasSuffix(p, "_test.go") }) {
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		for _, decl := range file.Decls {
			fn, ok := decl.(*ast.FuncDecl)
			if ok && fn.Name.IsExported() {
				funcs = append(funcs, fn)
			}
		}
	}
	return funcs
}

// receiverOf returns the name of a method's type, or "" for a function.
func receiverOf(fn *ast.FuncDecl) string {
	if fn.Recv == nil {
		return ""
	}
	for node := range ast.Preorder(fn.Recv.List[0].Type) {
		name, ok := node.(*ast.Ident)
		if ok {
			return name.Name
		}
	}
	return ""
}

func routes(t *testing.T) (names []string) {
	var spec struct{ Paths map[string]map[string]any }
	if err := json.Unmarshal([]byte(read(t, "../../admin/openapi.json")), &spec); err != nil {
		t.Fatal(err)
	}
	for path, methods := range spec.Paths {
		for method := range methods {
			names = append(names, strings.ToUpper(method)+" "+path)
		}
	}
	return names
}

// subcommands reads the command's table. If its layout changes, the rows name subcommands that do not seem to exist.
func subcommands(t *testing.T) (names []string) {
	entry := regexp.MustCompile(`(?m)^\t\t\{"([a-z-]+)", "`)
	for _, match := range entry.FindAllStringSubmatch(read(t, "../../cmd/imdgo/main.go"), -1) {
		names = append(names, "imdgo "+match[1])
	}
	return names
}

func read(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func TestRowsHaveDistinctNames(t *testing.T) {
	seen := map[string]bool{}
	for _, r := range allRows() {
		if seen[r.name()] {
			t.Errorf("two rows are named %s", r.name())
		}
		seen[r.name()] = true
	}
}

// singleCall has no time for more than one call on each side.
var singleCall = settings{seed: 1, rounds: 1, shrink: 100}

func TestEveryRowRuns(t *testing.T) {
	testtier.Long(t)
	rows := allRows()
	results, err := runRows(singleCall, rows)
	if err != nil || len(results) != len(rows) {
		t.Fatalf("%d of %d rows have a result: %v", len(results), len(rows), err)
	}
	for _, r := range results {
		if !(r.Ratio > 0 && r.Ratio < 1e9) {
			t.Errorf("%s has the ratio %v", r.Name, r.Ratio)
		}
	}
}

func TestRowOnAnErrorPathFails(t *testing.T) {
	unfilled := func(f *fixture) (*records, contents) {
		m, _ := openMap[record](f)
		return m, contents{}
	}
	for want, subject := range map[error]opener{
		errMissed: on(unfilled, mapHit[record]),
		errLoaded: on(unfilled, mapLoad[record]),
	} {
		rows := group("test", onlyOne, with([]call{{"hit", stored, subject, otterHit[record]()}}, small))
		results, err := runRows(singleCall, rows)
		if !errors.Is(err, want) || len(results) > 0 {
			t.Errorf("got %d results and the error %v, want only the error %v", len(results), err, want)
		}
	}
}

func TestRoundCountsWorkInTheBackground(t *testing.T) {
	const objects = 1000
	var kept [objects]*record
	var finished chan struct{}
	background := func(*fixture) side {
		c := contents{clear: func() {}, size: func() int { return len(finished) }}
		return side{contents: c, run: func([]string) {
			finished = make(chan struct{}, 1)
			go func() {
				time.Sleep(10 * time.Millisecond)
				for i := range kept {
					kept[i] = new(record)
				}
				time.Sleep(10 * time.Millisecond)
				finished <- struct{}{}
			}()
		}}
	}
	rows := group("test", onlyOne, with([]call{{"miss", fresh, background, otterLoad[record]()}}, small))
	results, err := runRows(singleCall, rows)
	if err != nil {
		t.Fatal(err)
	}
	if allocs := results[0].Imdgo.Allocs; allocs < objects {
		t.Errorf("the round counted %v allocations, want at least %d", allocs, objects)
	}
}

func TestWorstMethodsShowsEachMethodOnce(t *testing.T) {
	var results []result
	for _, r := range allRows() {
		results = append(results, result{Name: r.name(), row: r})
	}
	const top = 20
	worst := worstMethods(results, top)
	methods := make(map[string]bool)
	for _, r := range worst {
		methods[r.row.methods()[0]] = true
	}
	if len(worst) != top || len(methods) != top {
		t.Errorf("got %d rows of %d methods, want %d of each", len(worst), len(methods), top)
	}
}
