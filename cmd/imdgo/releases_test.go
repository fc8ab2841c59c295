package main

import (
	"io"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

func TestGetShowsAgeAndTagsButNotInAPipe(t *testing.T) {
	testtier.Standard(t)
	synctest.Test(t, func(t *testing.T) {
		_, api := startCluster(t, func(c *imdgotest.Cluster) {
			m, err := imdgo.OpenMap[string, int](c.Node("n1").Cache, "m", tagWithKey)
			check(t, err)
			check(t, m.Set(t.Context(), "k", 7))
			time.Sleep(time.Second / 2)
		})
		earlierVersion := func(w http.ResponseWriter, _ *http.Request) {
			_, _ = io.WriteString(w, `{"key":"k","version":"1","ttl_ms":null,"size":1,"value":7}`)
		}
		for _, test := range []struct {
			api        http.HandlerFunc
			line       string
			isTerminal bool
			want       string
		}{
			{api, "get -m m k", true, `^age 10s, 1 tag\n7\n$`},
			{api, "get user/42", true, `^age 10s, 0 tags\n"Ada"\n$`},
			{api, "get -m m k", false, `^7\n$`},
			{api, "get -m m k -json", true, `^\{.*"age_ms":10\d{3},"tag_count":1,.*\}\n$`},
			{earlierVersion, "get k", true, `^7\n$`},
		} {
			var out strings.Builder
			code := runWithPrinter(t, test.api, test.line, printer{&out, test.isTerminal})
			if code != exitOK || !regexp.MustCompile(test.want).MatchString(out.String()) {
				t.Errorf("imdgo %s (terminal: %v): exit code %d and output %q, want 0 and %s", test.line,
					test.isTerminal, code, &out, test.want)
			}
		}
	})
}

func TestMembersAndEventsShowReleases(t *testing.T) {
	testtier.Standard(t)
	synctest.Test(t, func(t *testing.T) {
		c, api := startCluster(t, func(c *imdgotest.Cluster) {
			c.Stop("n3")
			c.Start("n3", imdgo.WithDefaultTTL(time.Minute)) // the default TTL is part of a release
		})
		_, out := runAgainst(t, api, "members")
		releases := make(map[string]string)
		for _, row := range regexp.MustCompile(`(?m)^(n\d) .*B +([0-9a-f]{8}) `).FindAllStringSubmatch(out, -1) {
			releases[row[1]] = row[2]
		}
		if len(releases) != 3 || releases["n1"] != releases["n2"] || releases["n1"] == releases["n3"] {
			t.Errorf("want one release for n1 and n2, and another for n3:\n%s", out)
		}

		c.Stop("n3")
		time.Sleep(5 * time.Second)
		_, out = runAgainst(t, api, "events")
		if !regexp.MustCompile(`release_ended .* release=` + releases["n3"]).MatchString(out) {
			t.Errorf("want the end of the release %s:\n%s", releases["n3"], out)
		}
	})
}
