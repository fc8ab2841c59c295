package admin

import (
	"fmt"
	"strconv"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/manage/openapi"
)

// Of three members, one reads a partition from another.
func TestEntriesShowTheirAgeAndTags(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, c *imdgotest.Cluster) {
		tags := imdgo.TagsFunc(func(string, int) []string { return []string{"a", "b"} })
		partitioned, err := imdgo.OpenPartitionedMap[string, int](c.Node("n1").Cache, "partitioned", tags)
		check(t, err)
		check(t, partitioned.Set(t.Context(), "k", 1))
		check(t, numbersAt(t, c.Node("n1"), tags).Set(t.Context(), "k", 1))
		time.Sleep(5 * time.Second)
		isRight := func(ageMillis int64) bool { return 4900 < ageMillis && ageMillis < 5100 }
		for _, n := range c.Nodes() {
			for _, path := range []string{"/v1/maps/numbers/entries", "/v1/maps/partitioned/entries"} {
				var page openapi.Page
				operatorAt(t, n).get(path, &page)
				if e := page.Entries[0]; !isRight(*e.Age) || *e.TagCount != 2 {
					t.Errorf("%s: %s lists an age of %d ms and %d tags, want 5 s and 2", n.Name, path, *e.Age,
						*e.TagCount)
				}
				header, _ := operatorAt(t, n).do("GET "+path+"/k", "", 200)
				age, err := strconv.ParseInt(header.Get(ageHeader), 10, 64)
				if err != nil || !isRight(age) || header.Get(tagCountHeader) != "2" {
					t.Errorf("%s: %s/k has the headers %v, want an age of 5 s and 2 tags", n.Name, path, header)
				}
			}
		}
	})
}

func TestMembersAndEventsShowReleases(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, c *imdgotest.Cluster) {
		restartN3 := func(opts ...imdgo.Option) (releases map[string]string) {
			c.Stop("n3")
			c.Start("n3", opts...)
			c.WaitReady()
			time.Sleep(5 * time.Second)
			var all struct{ Members []openapi.Member }
			operatorAt(t, c.Node("n1")).get("/v1/members", &all)
			releases = make(map[string]string)
			for _, m := range all.Members {
				releases[m.Name] = m.Release
			}
			return releases
		}
		canary := restartN3(imdgo.WithDefaultTTL(time.Minute)) // the default TTL is part of a release
		stable := canary["n1"]
		if stable == "" || canary["n2"] != stable || canary["n3"] == stable || canary["n3"] == "" {
			t.Errorf("the releases are %q, want one for n1 and n2, and another for n3", canary)
		}
		if rolledBack := restartN3(); rolledBack["n3"] != stable {
			t.Errorf("after the rollback, the releases are %q, want only %s", rolledBack, stable)
		}

		var recent struct{ Events []openapi.Event }
		operatorAt(t, c.Node("n1")).get("/v1/events", &recent)
		ended := make(map[string]bool)
		for _, e := range recent.Events {
			if e.Name == "release_ended" {
				ended[fmt.Sprint(e.Level, " ", e.Details["release"])] = true
			}
		}
		if len(ended) != 1 || !ended["info "+canary["n3"]] {
			t.Errorf("the ended releases are %v, want only %s, at the level info", ended, canary["n3"])
		}
	})
}
