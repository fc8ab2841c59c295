//go:build linux

package docs

import (
	"regexp"
	"strings"
	"testing"
)

var sqlBlock = regexp.MustCompile("(?ms)^```sql\n(.*?)^```$")

// TestPostgreSQLRecipe runs the tests in testdata/postgresql on the page's trigger and listener, and on a
// service that writes a row as the pages do.
func TestPostgreSQLRecipe(t *testing.T) {
	const page = "docs/postgresql.md"
	m := newModule(t)
	m.addFile("postgresql/listen.go", blockWith(t, page, "func listen("))
	m.write("postgresql/trigger.sql", sqlBlock.FindStringSubmatch(read(t, root+"/"+page))[1])
	for _, name := range []string{"listen_test.go", "settings_test.go", "write_test.go", "service_test.go",
		"proxy_test.go", "profiles_test.go"} {
		m.addTestdata("postgresql", "postgresql/"+name)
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
