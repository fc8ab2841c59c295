package lint

import (
	"context"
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

const monitoringGuide = root + "/docs/monitoring.md"

// librarySource returns the code of the library, without its tests.
func librarySource(t *testing.T) string {
	t.Helper()
	_, ours := listPackages(t)
	var code strings.Builder
	for dir, p := range ours {
		if isLibrary(dir) {
			code.WriteString(readFiles(t, p, p.GoFiles))
		}
	}
	return code.String()
}

// TestEveryLogRecordIsAnEvent checks the records at level Info or above. Only those whose first attribute is "event"
// reach the console and the other members.
func TestEveryLogRecordIsAnEvent(t *testing.T) {
	const call = `\.(?:Info|Warn|Error)\(\s*"(?:[^"\\]|\\.)*"[,)]\s*("event")?`
	records := regexp.MustCompile(call).FindAllStringSubmatch(librarySource(t), -1)
	if len(records) < 50 {
		t.Errorf("found only %d log records", len(records))
	}
	for _, r := range records {
		if r[1] == "" {
			t.Errorf(`%s: start its attributes with "event"`, r[0])
		}
	}
}

// TestDocumentedEventsExist checks that the monitoring reference lists no event that was renamed or removed.
func TestDocumentedEventsExist(t *testing.T) {
	code := librarySource(t)
	_, section, _ := strings.Cut(readText(t, monitoringGuide), "\n## Events\n")
	section, _, _ = strings.Cut(section, "\n## ")
	names := submatches(regexp.MustCompile("`([a-z]+_[a-z_]+)`"), section)
	if len(names) == 0 {
		t.Error("docs/monitoring.md lists no events")
	}
	for _, name := range names {
		if !strings.Contains(code, strconv.Quote(name)) {
			t.Errorf("docs/monitoring.md lists the event %s, which does not exist", name)
		}
	}
}

// problemPattern finds the names of problems. Package membership reports conflicts with newConflict, and
// package lifecycle with warnf.
var problemPattern = regexp.MustCompile(`(?:catalog\.New|\badd|warnf|newConflict)\("([a-z_]+)"`)

// TestEveryProblemIsExplained checks that the code, the catalog and the monitoring reference name the
// same problems.
func TestEveryProblemIsExplained(t *testing.T) {
	code := readSource(t, filepath.Join(root, "internal/status/problems.go")) +
		readSource(t, filepath.Join(root, "internal/status/clusterproblems.go")) +
		readSource(t, filepath.Join(root, "internal/status/partitionproblems.go")) +
		readSource(t, filepath.Join(root, "internal/status/options.go")) +
		readSource(t, filepath.Join(root, "internal/membership")) +
		readSource(t, filepath.Join(root, "internal/membership/lifecycle"))
	want := slices.Sorted(maps.Keys(catalog.Kinds))
	if got := submatches(problemPattern, code); !slices.Equal(got, want) {
		t.Errorf("the code reports the problems\n%q, and the catalog lists\n%q", got, want)
	}
	guide := readText(t, monitoringGuide)
	if got := submatches(regexp.MustCompile(`(?m)^### ([a-z_]+)$`), guide); !slices.Equal(got, want) {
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
	code := librarySource(t)
	marks := find(`const MARKS = (.*)`, scripts["plots.js"])[0]
	for _, name := range slices.Concat(find(`(?m)^  ([a-z_]+): `, scripts["phrases.js"]), find(`'(\w+)'`, marks),
		find(`\bp\.name === '(\w+)'`, strings.Join(slices.Collect(maps.Values(scripts)), "\n"))) {
		if !strings.Contains(code, strconv.Quote(name)) {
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
		readText(t, monitoringGuide), -1)
	for _, m := range explained {
		if !exist[m[1]] {
			t.Errorf("the metric %s is explained twice, or does not exist", m[1])
		}
		delete(exist, m[1])
	}
	for name := range exist {
		t.Errorf("docs/monitoring.md does not explain the metric %s", name)
	}
}
