package discovery

import (
	"slices"
	"strings"
	"testing"
)

// An operator types the name that the console shows, or an address from the settings.
func TestFindAcceptsEveryNameForm(t *testing.T) {
	ids := []string{"cache-0.cache.svc:6701/a", "cache-1.cache.svc:6701/b", "db.one:6701/c", "db.two:6701/d",
		"10.0.0.1:6701/e", "10.0.0.1:7000/f", "[fd00::1]:6701/g", "web:6701/h", "db:6701/i",
		"10.0.0.2:7001/j", "10.0.0.2:7002/k"}
	name := Names(ids)
	for _, id := range ids {
		if found := Find(ids, name(id)); !slices.Equal(found, []string{id}) {
			t.Errorf("%s has the name %q, which finds %q", id, name(id), found)
		}
	}
	for name, want := range map[string]string{
		ids[3]:                   ids[3],
		"cache-0":                ids[0],
		"cache-0.cache.svc":      ids[0],
		"cache-0.cache.svc:6701": ids[0],
		"10.0.0.1:6701":          ids[4],
		"10.0.0.1:7000":          ids[5],
		"fd00::1":                ids[6],
		"10.0.0.2":               ids[9] + " " + ids[10],
		"cache":                  "",
		"":                       "",
	} {
		if found := strings.Join(Find(ids, name), " "); found != want {
			t.Errorf("%q finds %q, want %q", name, found, want)
		}
	}
}
