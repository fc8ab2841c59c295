package main

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/admin"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/status/catalog"
	"github.com/inelpandzic/imdgo/internal/testutil/testca"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

var pin = flag.Bool("pin", false, "add the new names to "+scriptedList)

const (
	scriptedList = "testdata/scripted.txt"
	// removedMark starts the line of a name that no longer exists.
	removedMark = "removed "
)

// Operators' scripts, dashboards and alerts break silently if a name changes, so a list pins all of them. The last word
// of each line is the name, and the words before it say where it occurs.
func TestScriptedNames(t *testing.T) {
	testtier.Long(t)
	names := make(nameSet)
	names.addCommandLine()
	for name := range catalog.Kinds {
		names.add("problem", name)
	}
	synctest.Test(t, names.addFromCluster)

	list, err := os.ReadFile(scriptedList)
	check(t, err)
	changelog, err := os.ReadFile("../../CHANGELOG.md")
	check(t, err)
	lines := strings.FieldsFunc(string(list), func(r rune) bool { return r == '\n' })
	for _, line := range lines {
		quoted := "`" + line[strings.LastIndexByte(line, ' ')+1:] + "`"
		isRemoved := strings.HasPrefix(line, removedMark)
		if !isRemoved && !names[line] {
			t.Errorf("%q is gone, but operators may depend on it. Restore it, or start its line in %s with %q, "+
				"and give an upgrade step for %s in CHANGELOG.md", line, scriptedList, removedMark, quoted)
		}
		if isRemoved && !strings.Contains(string(changelog), quoted) {
			t.Errorf("%q: CHANGELOG.md has no upgrade step for %s", line, quoted)
		}
		delete(names, line)
	}

	added := slices.Sorted(maps.Keys(names))
	if *pin {
		lines = append(lines, added...)
		slices.Sort(lines)
		check(t, os.WriteFile(scriptedList, []byte(strings.Join(lines, "\n")+"\n"), 0o644))
	} else if len(added) > 0 {
		t.Errorf("these names are new; to pin them, run make test-names NAMES_FLAGS=-pin\n%s",
			strings.Join(added, "\n"))
	}
}

// A nameSet holds lines of the list.
type nameSet map[string]bool

func (s nameSet) add(words ...string) { s[strings.Join(words, " ")] = true }

// addCommandLine adds the commands, their flags, the environment variables and the exit codes.
func (s nameSet) addCommandLine() {
	flagsOf := func(command string) *flag.FlagSet {
		f := flag.NewFlagSet(command, flag.ContinueOnError)
		new(cli).defineFlags(f, command)
		return f
	}
	common := flagsOf("")
	common.VisitAll(func(f *flag.Flag) { s.add("flag", "-"+f.Name) })
	for _, v := range subcommands() {
		s.add("command", v.name)
		flagsOf(v.name).VisitAll(func(f *flag.Flag) {
			if common.Lookup(f.Name) == nil {
				s.add("flag", v.name, "-"+f.Name)
			}
		})
	}
	for _, name := range regexp.MustCompile(`IMDGO_\w+`).FindAllString(usage(), -1) {
		s.add("variable", name)
	}
	for meaning, code := range map[string]int{"ok": exitOK, "failed": exitFailed, "usage": exitUsage,
		"not-found": exitNotFound, "unreachable": exitUnreachable, "unknown-outcome": exitUnknownOutcome,
		"version-mismatch": exitVersionMismatch, "unhealthy": exitUnhealthy, "interrupted": exitInterrupted} {
		s.add("exit", meaning, fmt.Sprint(code))
	}
}

// addFromCluster adds the names that a running cluster shows. The cluster uses every feature that has metrics or
// optional fields of its own.
func (s nameSet) addFromCluster(t *testing.T) {
	withTLS := imdgo.WithTLS(testca.New("cluster").Config("n1", "n2", "n3"))
	c := imdgotest.NewCluster(t, 3, imdgotest.WithDataDirs(t.TempDir()), imdgotest.WithCacheOptions(withTLS))
	n1 := c.Node("n1").Cache
	check(t, n1.Cluster().TransferLeadership(t.Context(), "n1"))
	check(t, n1.Set("\xff", "needs escaping"))
	numbers, err := imdgo.OpenPartitionedMap[int, int](n1, "needs\nescaping")
	check(t, err)
	check(t, numbers.Set(t.Context(), 1, 1))
	_, err = numbers.GetOrLoad(t.Context(), 2, func(context.Context, int) (int, error) { return 2, nil })
	check(t, err)
	texts, err := imdgo.OpenMap[string, string](n1, "texts")
	check(t, err)
	check(t, texts.Set(t.Context(), "\xff", "text"))
	h := admin.Handler(n1, admin.WithoutAuth()).ServeHTTP
	time.Sleep(10 * time.Second)

	const entry = " -m texts escaped:%FF"
	for _, line := range []string{"status", "members", "events", "top -n 1", "verify", "maps", "partitions",
		"keys -m texts", "get" + entry, "get -stored" + entry, "ttl" + entry, "version"} {
		s.addOutput(t, h, line)
	}
	s.addDocument(t, scrape(t, h, "/v1/openapi.json"))
	s.addMetrics(scrape(t, h, "/metrics"))

	c.Kill("n3")
	time.Sleep(10 * time.Second)
	s.addOutput(t, h, "doctor")
}

func scrape(t *testing.T, h http.HandlerFunc, path string) []byte {
	w := httptest.NewRecorder()
	h(w, httptest.NewRequest(http.MethodGet, "http://localhost:6801"+path, nil))
	if w.Code != http.StatusOK {
		t.Fatalf("GET %s: status %d: %s", path, w.Code, w.Body)
	}
	return w.Body.Bytes()
}

// addOutput adds the fields that a command line prints with -json.
func (s nameSet) addOutput(t *testing.T, h http.HandlerFunc, line string) {
	_, output := runAgainst(t, h, line+" -json")
	var result any
	if err := json.NewDecoder(strings.NewReader(output)).Decode(&result); err != nil {
		t.Fatalf("imdgo %s: %v: %s", line, err, output)
	}
	s.addFields("json "+strings.Fields(line)[0], result)
}

func (s nameSet) addFields(where string, v any) {
	switch v := v.(type) {
	case []any:
		for _, element := range v {
			s.addFields(where, element)
		}
	case map[string]any:
		for name, field := range v {
			s.add(where, name)
			if name != "details" { // the attributes of events may change
				s.addFields(where+" "+name, field)
			}
		}
	}
}

// apiSchema is the part of a JSON schema that has names.
type apiSchema struct {
	Ref        string `json:"$ref"`
	Properties map[string]*apiSchema
	Items      *apiSchema
	Enum       []any
}

// apiBody is a request or a response.
type apiBody struct {
	Content map[string]struct{ Schema *apiSchema }
}

// addDocument adds the names in the OpenAPI document. The tests of package admin check that the API conforms to it.
func (s nameSet) addDocument(t *testing.T, text []byte) {
	var document struct {
		Paths map[string]map[string]struct {
			Parameters []struct {
				Name, In string
				Schema   *apiSchema
			}
			RequestBody apiBody
			Responses   map[string]apiBody
		}
		Components struct{ Schemas map[string]*apiSchema }
	}
	check(t, json.Unmarshal(text, &document))
	for name, schema := range document.Components.Schemas {
		s.addSchema("schema "+name, schema)
	}
	for route, operations := range document.Paths {
		for method, o := range operations {
			where := "api " + strings.ToUpper(method) + " " + route
			s.add(where)
			for _, p := range o.Parameters {
				if p.In != "path" {
					s.add(where, p.In, p.Name)
					s.addSchema(where+" "+p.In+" "+p.Name, p.Schema)
				}
			}
			for _, content := range o.RequestBody.Content {
				s.addSchema(where+" request", content.Schema)
			}
			for status, response := range o.Responses {
				for _, content := range response.Content {
					if strings.HasPrefix(status, "2") { // all errors have one schema
						s.addSchema(where+" response", content.Schema)
					}
				}
			}
		}
	}
}

func (s nameSet) addSchema(where string, schema *apiSchema) {
	if schema == nil {
		return
	}
	if schema.Ref != "" {
		s.add(where, "is", path.Base(schema.Ref))
	}
	for _, value := range schema.Enum {
		if value != "" {
			s.add(where, "=", fmt.Sprint(value))
		}
	}
	for name, property := range schema.Properties {
		s.add(where, name)
		s.addSchema(where+" "+name, property)
	}
	s.addSchema(where, schema.Items)
}

// addMetrics adds the metrics and their labels, from Prometheus's text format.
func (s nameSet) addMetrics(text []byte) {
	label := regexp.MustCompile(`[{,](\w+)="`)
	var metric string
	for line := range strings.Lines(string(text)) {
		words := strings.Fields(line)
		if strings.HasPrefix(line, "# TYPE ") {
			metric = words[2]
			s.add("metric", words[3], metric)
		}
		for _, match := range label.FindAllStringSubmatch(line, -1) {
			s.add("label", metric, match[1])
		}
	}
}
