//go:build linux

package docs

import (
	"regexp"
	"strings"
	"testing"
)

var sqlBlock = regexp.MustCompile("(?ms)^```sql\n(.*?)^```$")

// TestPostgreSQLRecipe runs the tests in testdata/postgresql on the page's trigger and listener.
func TestPostgreSQLRecipe(t *testing.T) {
	page := read(t, root+"/docs/postgresql.md")
	m := newModule(t)
	m.addFile("postgresql/listen.go", block.FindStringSubmatch(page)[1])
	m.write("postgresql/trigger.sql", sqlBlock.FindStringSubmatch(page)[1])
	for _, name := range []string{"listen_test.go", "service_test.go", "proxy_test.go"} {
		m.write("postgresql/"+name, read(t, "testdata/postgresql/"+name))
	}
	// Two of the tests mostly wait for the listener's timeouts.
	out, err := m.run("test", "-vet=off", "-count=1", "-parallel=4", "-v", "./postgresql")
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	if strings.Contains(out, "--- SKIP") {
		t.Skip(out)
	}
	t.Log(out)
}
