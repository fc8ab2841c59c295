package lint

import (
	"context"
	"go/ast"
	"go/token"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/internal/status/catalog"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// readGuide returns the text of the monitoring reference.
func readGuide(t *testing.T) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(root, "docs/monitoring.md"))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// stringLiteral returns the value of a string literal.
func stringLiteral(e ast.Expr) string {
	if l, ok := e.(*ast.BasicLit); ok && l.Kind == token.STRING {
		s, _ := strconv.Unquote(l.Value)
		return s
	}
	return ""
}

// TestEveryEventIsExplained checks that every log line at level Info or above has an event name, and that
// the monitoring reference explains it.
func TestEveryEventIsExplained(t *testing.T) {
	testtier.Standard(t)
	_, ours := listPackages(t)
	guide, events := readGuide(t), 0
	for dir, p := range ours {
		if !isLibrary(dir) {
			continue
		}
		fset, files := parsePackage(t, p)
		for _, f := range files {
			ast.Inspect(f, func(n ast.Node) bool {
				name, ok := eventOf(n)
				if !ok {
					return true
				}
				if events++; name == "" {
					t.Errorf("%s: no event name: start its attributes with \"event\"", fset.Position(n.Pos()))
				} else if !strings.Contains(guide, "`"+name+"`") {
					t.Errorf("%s: docs/monitoring.md does not explain the event %s", fset.Position(n.Pos()), name)
				}
				return true
			})
		}
	}
	if events < 50 {
		t.Errorf("found only %d events", events)
	}
}

// eventOf returns the name of the event that a call logs.
func eventOf(n ast.Node) (name string, ok bool) {
	call, ok := n.(*ast.CallExpr)
	if !ok {
		return "", false
	}
	method, ok := call.Fun.(*ast.SelectorExpr)
	if !ok {
		return "", false
	}
	switch method.Sel.Name {
	case "Info", "Warn", "Error":
		if len(call.Args) == 0 || stringLiteral(call.Args[0]) == "" {
			return "", false // a logger that forwards lines, or not a logger
		}
		if len(call.Args) < 3 || stringLiteral(call.Args[1]) != "event" {
			return "", true
		}
		if name = stringLiteral(call.Args[2]); name == "" {
			return "", false // a variable
		}
		return name, true
	case "warnf":
		return stringLiteral(call.Args[0]), true
	case "changed", "changedEntry":
		return stringLiteral(call.Args[1]), stringLiteral(call.Args[1]) != ""
	case "AddEvent":
		return stringLiteral(call.Args[1]), stringLiteral(call.Args[1]) != ""
	}
	return "", false
}

// problemPattern finds the names of problems. Package membership reports conflicts with newConflict, and
// package lifecycle with warnf.
var problemPattern = regexp.MustCompile(`(?:catalog\.New|\badd|warnf|newConflict)\("([a-z_]+)"`)

// TestEveryProblemIsExplained checks that the code, the catalog and the monitoring reference name the
// same problems.
func TestEveryProblemIsExplained(t *testing.T) {
	code := readSource(t, filepath.Join(root, "internal/status/problems.go")) +
		readSource(t, filepath.Join(root, "internal/status/options.go")) +
		readSource(t, filepath.Join(root, "internal/membership")) +
		readSource(t, filepath.Join(root, "internal/membership/lifecycle"))
	want := slices.Sorted(maps.Keys(catalog.Kinds))
	if got := submatches(problemPattern, code); !slices.Equal(got, want) {
		t.Errorf("the code reports the problems\n%q, and the catalog lists\n%q", got, want)
	}
	if got := submatches(regexp.MustCompile(`(?m)^### ([a-z_]+)$`), readGuide(t)); !slices.Equal(got, want) {
		t.Errorf("docs/monitoring.md explains the problems\n%q, and the catalog lists\n%q", got, want)
	}
}

// TestConsoleUsesKnownNames checks the events, problems and subjects that the console matches on.
// A wrong name would cause no error in a browser.
func TestConsoleUsesKnownNames(t *testing.T) {
	files, _ := filepath.Glob(filepath.Join(root, "admin/console/*.js"))
	scripts := make(map[string]string)
	for _, file := range files {
		b, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		scripts[filepath.Base(file)] = string(b)
	}
	find := func(pattern, text string) []string {
		found := submatches(regexp.MustCompile(pattern), text)
		if len(found) == 0 {
			t.Fatalf("nothing in the console matches %s", pattern)
		}
		return found
	}
	guide := readGuide(t)
	marks := find(`const MARKS = (.*)`, scripts["plots.js"])[0]
	for _, name := range slices.Concat(find(`(?m)^  ([a-z_]+): `, scripts["phrases.js"]), find(`'(\w+)'`, marks),
		find(`\bp\.name === '(\w+)'`, strings.Join(slices.Collect(maps.Values(scripts)), "\n"))) {
		if _, isProblem := catalog.Kinds[name]; !isProblem && !strings.Contains(guide, "`"+name+"`") {
			t.Errorf("the console matches on %s, which is neither an event nor a problem", name)
		}
	}
	kinds := slices.Collect(maps.Values(catalog.Kinds))
	for _, subject := range find(`(?m)^  \['[A-Z][\w ]+', '(\w+)', \(\)`, scripts["health.js"]) {
		if !slices.ContainsFunc(kinds, func(k catalog.Kind) bool { return k.Subject == subject }) {
			t.Errorf("the console checks the subject %s, which no problem has", subject)
		}
	}
}

// submatches returns the distinct values of a pattern's first group, sorted.
func submatches(pattern *regexp.Regexp, text string) (found []string) {
	for _, m := range pattern.FindAllStringSubmatch(text, -1) {
		found = append(found, m[1])
	}
	slices.Sort(found)
	return slices.Compact(found)
}

// TestEveryMetricIsExplained checks that the monitoring reference explains exactly the metrics that exist.
func TestEveryMetricIsExplained(t *testing.T) {
	testtier.Standard(t)
	cache, err := imdgo.New(imdgo.WithDataDir(t.TempDir()))
	if err != nil {
		t.Fatal(err)
	}
	defer cache.Close()
	m, err := imdgo.OpenPartitionedMap[string, int](cache, "m")
	if err == nil {
		err = m.Set(t.Context(), "written", 1)
	}
	if err == nil {
		_, err = m.GetOrLoad(t.Context(), "k", func(context.Context, string) (int, error) { return 1, nil })
	}
	if err != nil {
		t.Fatal(err)
	}
	// These exist only with TLS and in package admin.
	exist := map[string]bool{"tls_certificate_expiry_timestamp_seconds": true, "http_requests_total": true}
	for _, m := range cache.Cluster().Metrics() {
		exist[strings.TrimPrefix(m.Name, "imdgo_")] = true
	}
	explained := regexp.MustCompile("(?m)^\\| `([a-z0-9_]+)` \\((?:gauge|counter|histogram)\\)").FindAllStringSubmatch(
		readGuide(t), -1)
	for _, m := range explained {
		if !exist[m[1]] {
			t.Errorf("docs/monitoring.md explains %s, which does not exist", m[1])
		}
		delete(exist, m[1])
	}
	for name := range exist {
		t.Errorf("docs/monitoring.md does not explain the metric %s", name)
	}
}
