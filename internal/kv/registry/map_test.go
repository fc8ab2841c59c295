package registry_test

import (
	"strings"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
)

func TestHandlesShareOneDeclaration(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		a := c.start("a")
		a.Open(replicated, options(ttl(1)), 7)
		a.Open(replicated, nil, 8)
		m := a.Open(replicated, nil, 7)
		if !m.SchemaInUse(7) || !m.SchemaInUse(8) {
			t.Error("a schema version is missing")
		}
		advance(moment)
		c.wantOptions(replicated, ttl(1))
	})
}

func TestDeclarationKeepsTheNewestSchemaVersions(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		const opened = 100
		a := c.join("a")
		for version := range uint32(opened) {
			a.Open(replicated, nil, version)
		}
		m := a.Open(replicated, nil)
		for version := range uint32(opened) {
			want := version >= opened-command.MaxSchemas
			if got := m.SchemaInUse(version); got != want {
				t.Errorf("SchemaInUse(%d) = %v, want %v", version, got, want)
			}
		}
	})
}

func TestSchemaIsInUseUntilItsLastProcessIsRetired(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		m := c.start("a").Open(replicated, nil, 2)
		old := c.start("b")
		old.Open(replicated, nil, 1)
		advance(moment)
		if !m.SchemaInUse(1) {
			t.Error("the version of a running process is not in use")
		}
		old.exit()
		c.remove("b")
		advance(time.Minute)
		if m.SchemaInUse(1) {
			t.Error("the version of a departed process is still in use")
		}
	})
}

func TestLastOptionsApplyAndAConflictIsLogged(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		a := c.start("a")
		a.Open(replicated, options(ttl(1)))
		a.Open(replicated, options(ttl(1), maxEntries(5)))
		if a.log.Len() > 0 {
			t.Errorf("an additional option was logged: %s", &a.log)
		}
		a.Open(replicated, options(ttl(2)))
		if !strings.Contains(a.log.String(), "map_options_conflict") {
			t.Error("the conflict was not logged")
		}
		advance(moment)
		c.wantOptions(replicated, ttl(2), maxEntries(5))
	})
}

func TestWritesOfAllHandlesRequireOptionsOnceOneDeclaresThem(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		a := c.join("a")
		plain := a.Open(replicated, nil, 1)
		if plain.WithOptions(command.Target{}).Declared {
			t.Error("a write requires options that no handle has declared")
		}
		a.Open(replicated, options(ttl(1)))
		if !plain.WithOptions(command.Target{}).Declared {
			t.Error("a write can do without the options of another handle")
		}
	})
}
