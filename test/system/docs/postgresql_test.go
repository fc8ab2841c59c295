//go:build linux

package docs

import (
	"regexp"
	"strings"
	"testing"
)

var sqlBlock = regexp.MustCompile("(?ms)^```sql\n(.*?)^```$")

// TestPostgreSQLRecipe runs the tests in testdata/postgresql on the page's trigger and listener, and on the
// guides' way to write a row.
func TestPostgreSQLRecipe(t *testing.T) {
	page := read(t, root+"/docs/postgresql.md")
	m := newModule(t)
	m.addFile("postgresql/listen.go", block.FindStringSubmatch(page)[1])
	services := block.FindAllStringSubmatch(read(t, root+"/docs/migration/ristretto-otter.md"), -1)
	m.addFile("postgresql/profiles.go", services[len(services)-1][1])
	m.write("postgresql/trigger.sql", sqlBlock.FindStringSubmatch(page)[1])
	for _, name := range []string{"listen_test.go", "settings_test.go", "write_test.go", "service_test.go",
		"proxy_test.go"} {
		m.write("postgresql/"+name, read(t, "testdata/postgresql/"+name))
	}
	// Several tests mostly wait for the listener's timeouts.
	out, err := m.run("test", "-vet=off", "-count=1", "-parallel=8", "-v", "./postgresql")
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	if strings.Contains(out, "--- SKIP") {
		t.Skip(out)
	}
	t.Log(out)
}
