package admin

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/manage/openapi"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// inCluster runs a test on a cluster of n nodes, in virtual time.
func inCluster(t *testing.T, n int, test func(*testing.T, *imdgotest.Cluster)) {
	testtier.Standard(t)
	synctest.Test(t, func(t *testing.T) { test(t, imdgotest.NewCluster(t, n)) })
}

func operatorAt(t *testing.T, n *imdgotest.Node) *client {
	return newClient(t, Handler(n.Cache, WithoutAuth()))
}

func numbersAt(t *testing.T, n *imdgotest.Node, opts ...imdgo.MapOption) *imdgo.Map[string, int] {
	t.Helper()
	m, err := imdgo.OpenMap[string, int](n.Cache, "numbers", opts...)
	check(t, err)
	return m
}

// refuse sends a request that must fail with status 400, and name a cause.
func (c *client) refuse(request, body, cause string) {
	c.Helper()
	if _, response := c.do(request, body, http.StatusBadRequest); !strings.Contains(response, cause) {
		c.Errorf("%s %s: got %s, want it to contain %q", request, body, response, cause)
	}
}

// test/system/edits has the generated writes of all types.
func TestMemberWithoutTheTypeRefusesWhatMayNotFit(t *testing.T) {
	inCluster(t, 2, func(t *testing.T, c *imdgotest.Cluster) {
		check(t, numbersAt(t, c.Node("n1")).Set(t.Context(), "k", 200))
		operator := operatorAt(t, c.Node("n2"))
		for _, text := range []string{"256", "-1"} { // the type may be uint8
			operator.refuse("PUT /v1/maps/numbers/entries/k", text, "send the write to a member")
		}
		operator.do("PUT /v1/maps/numbers/entries/k", "255", 204)
		operator.refuse("PUT /v1/maps/numbers/entries/k", "256", "may not fit")
	})
}

func TestWriteReplacesAnEntryOfAnEarlierRelease(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, c *imdgotest.Cluster) {
		old := numbersAt(t, c.Node("n1"), imdgo.SchemaVersion(1))
		next := numbersAt(t, c.Node("n2"), imdgo.SchemaVersion(2))
		check(t, old.Set(t.Context(), "k", 1))
		time.Sleep(time.Second)
		operatorAt(t, c.Node("n2")).do("PUT /v1/maps/numbers/entries/k", "2", 204)
		if v, _ := old.Get("k"); v != 2 {
			t.Errorf("the release that still uses the entry reads %d, want 2", v)
		}

		c.Restart("n1")
		c.WaitReady()
		numbersAt(t, c.Node("n1"), imdgo.SchemaVersion(2))
		time.Sleep(time.Minute)
		operatorAt(t, c.Node("n3")).refuse("PUT /v1/maps/numbers/entries/k", "3", "earlier schema version")
		operatorAt(t, c.Node("n2")).do("PUT /v1/maps/numbers/entries/k", "4", 204)
		if v, _ := next.Get("k"); v != 4 {
			t.Errorf("the only release reads %d, want 4", v)
		}
	})
}

func TestWriteGetsTheProgramsTTL(t *testing.T) {
	inCluster(t, 1, func(t *testing.T, c *imdgotest.Cluster) {
		numbersAt(t, c.Node("n1"))
		inHours := func(_ string, v int) time.Duration { return time.Duration(v) * time.Hour }
		m := numbersAt(t, c.Node("n1"), imdgo.TTLFunc(inHours))
		numbersAt(t, c.Node("n1"))
		operator := operatorAt(t, c.Node("n1"))
		for query, want := range map[string]time.Duration{"": 3 * time.Hour, "?ttl_ms=60000": time.Minute} {
			operator.do("PUT /v1/maps/numbers/entries/k"+query, "3", 204)
			if ttl, _ := m.TTL("k"); ttl.Round(time.Second) != want {
				t.Errorf("after a PUT with the query %q, the TTL is %v, want %v", query, ttl, want)
			}
		}
		operator.refuse("PUT /v1/maps/numbers/entries/k", "0", "TTLFunc")
	})
}

// The default map, for example, is opened without options before the program can pass any.
func TestNewKeyGetsTheProgramsTags(t *testing.T) {
	inCluster(t, 1, func(t *testing.T, c *imdgotest.Cluster) {
		untagged := numbersAt(t, c.Node("n1"))
		tagged := numbersAt(t, c.Node("n1"), imdgo.TagsFunc(func(string, int) []string { return []string{"all"} }))
		check(t, untagged.Set(t.Context(), "other", 1))
		operatorAt(t, c.Node("n1")).do("PUT /v1/maps/numbers/entries/k", "3", 204)
		for _, m := range []*imdgo.Map[string, int]{untagged, tagged} {
			if got, _ := m.Get("k"); got != 3 {
				t.Errorf("got %d, want 3", got)
			}
		}
	})
}

func TestEntryWithMaxIdleTakesNoOtherExpiry(t *testing.T) {
	inCluster(t, 2, func(t *testing.T, c *imdgotest.Cluster) {
		m := numbersAt(t, c.Node("n1"), imdgo.MaxIdle(time.Hour))
		check(t, m.Set(t.Context(), "k", 1))
		time.Sleep(3 * time.Second) // until n2, which has not opened the map, has heard of the option
		for _, n := range c.Nodes() {
			operator := operatorAt(t, n)
			operator.refuse("PUT /v1/maps/numbers/entries/k?ttl_ms=60000", "1", "MaxIdle")
			operator.refuse("PUT /v1/maps/numbers/entries/k?ttl_ms=0", "1", "MaxIdle")
			operator.refuse("POST /v1/maps/numbers/entries/k:expire", `{"ttl_ms":2592000000}`, "MaxIdle")
			operator.refuse("POST /v1/maps/numbers/entries/k:expire", `{"ttl_ms":null}`, "MaxIdle")
			operator.do("PUT /v1/maps/numbers/entries/k", "2", 204)
			if ttl, _ := m.TTL("k"); ttl < time.Hour || ttl > 80*time.Minute {
				t.Errorf("after a write through %s, the TTL is %v, want 60 to 80 minutes", n.Name, ttl)
			}
		}
	})
}

func TestNewKeyOnAMemberWithoutTheMap(t *testing.T) {
	inCluster(t, 2, func(t *testing.T, c *imdgotest.Cluster) {
		operator := operatorAt(t, c.Node("n2"))
		check(t, numbersAt(t, c.Node("n1")).Set(t.Context(), "old", 1))
		operator.do("PUT /v1/maps/numbers/entries/untagged", "2", 204)

		tagged := numbersAt(t, c.Node("n1"), imdgo.TagsFunc(func(string, int) []string { return nil }))
		check(t, tagged.Clear(t.Context()))
		for node, wantsWarning := range map[string]bool{"n1": false, "n2": true} { // no entry tells n2 of the tags
			header, _ := operatorAt(t, c.Node(node)).do("PUT /v1/maps/numbers/entries/first", "2", 204)
			if got := header.Get(warningHeader); strings.Contains(got, "may not see") != wantsWarning {
				t.Errorf("%s gives the warning %q; want one: %v", node, got, wantsWarning)
			}
			check(t, tagged.Clear(t.Context()))
		}
		check(t, tagged.Set(t.Context(), "old", 1))
		operator.refuse("PUT /v1/maps/numbers/entries/k", "2", "cannot compute the tags")
		operator.refuse("POST /v1/maps/numbers/entries:set", `{"key":"k","value":2,"if_absent":true}`, "the tags")
	})
}

func TestPanicInTagsFuncFailsOnlyTheWrite(t *testing.T) {
	inCluster(t, 1, func(t *testing.T, c *imdgotest.Cluster) {
		numbersAt(t, c.Node("n1"), imdgo.TagsFunc(func(_ string, v int) []string { return []string{"a", "b"}[:v] }))
		operator := operatorAt(t, c.Node("n1"))
		operator.do("PUT /v1/maps/numbers/entries/k", "3", 500)
		operator.do("PUT /v1/maps/numbers/entries/k", "2", 204)
	})
}

// A script that copies entries passes ttl_ms on, and a write takes 0 for no expiry.
func TestEntryThatExpiresNeverHasTTLZero(t *testing.T) {
	inCluster(t, 1, func(t *testing.T, c *imdgotest.Cluster) {
		check(t, numbersAt(t, c.Node("n1")).Set(t.Context(), "k", 1, imdgo.TTL(time.Second)))
		time.Sleep(time.Second - 500*time.Microsecond)
		var page openapi.Page
		operatorAt(t, c.Node("n1")).get("/v1/maps/numbers/entries", &page)
		if len(page.Entries) != 1 || *page.Entries[0].TTL != 1 {
			t.Errorf("got %+v, want one entry with ttl_ms 1", page.Entries)
		}
	})
}

// slowRow is a row of a database whose query takes a second.
type slowRow struct{ value chan int }

func (r slowRow) load(context.Context, string) (int, error) {
	v := <-r.value
	time.Sleep(time.Second)
	return v, nil
}

func TestRemovalDuringTheFirstLoadOfAMap(t *testing.T) {
	for _, request := range []string{"DELETE /v1/maps/numbers/entries/k", "DELETE /v1/maps/numbers/entries"} {
		inCluster(t, 2, func(t *testing.T, c *imdgotest.Cluster) {
			m := numbersAt(t, c.Node("n1"))
			row := slowRow{make(chan int, 2)}
			row.value <- 3
			row.value <- 4
			go func() { _, _ = m.GetOrLoad(t.Context(), "k", row.load) }()
			time.Sleep(100 * time.Millisecond)

			operator := operatorAt(t, c.Node("n2")).with(confirmHeader, "numbers")
			operator.do(request, "", 204)
			time.Sleep(2 * time.Second)
			if v, err := m.GetOrLoad(t.Context(), "k", row.load); v != 4 {
				t.Errorf("after %s, GetOrLoad = %d, %v, want 4", request, v, err)
			}
			operator.do("DELETE /v1/maps/mistyped/entries/k", "", 404)
		})
	}
}

func TestRemovalFromAnUnusedPartitionedMap(t *testing.T) {
	inCluster(t, 2, func(t *testing.T, c *imdgotest.Cluster) {
		m, err := imdgo.OpenPartitionedMap[string, int](c.Node("n1").Cache, "numbers", imdgo.TTL(time.Hour))
		check(t, err)
		time.Sleep(100 * time.Millisecond)
		operatorAt(t, c.Node("n2")).do("DELETE /v1/maps/numbers/entries/k", "", 204)
		check(t, m.Set(t.Context(), "k", 1))
		if e, err := m.GetEntry(t.Context(), "k", imdgo.Linearizable); e.Value != 1 || e.ExpiresAt.IsZero() {
			t.Errorf("GetEntry = %+v, %v, want 1 with the map's TTL", e, err)
		}
	})
}

// A script could not tell a 404 for an unknown map from that for a key that is not cached.
func TestRequestsDuringTheStartOfAnInstance(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, c *imdgotest.Cluster) {
		m := numbersAt(t, c.Node("n1"))
		check(t, m.SetMany(t.Context(), map[string]int{"k": 1, "kept": 2}))
		startSlowly := func() *client {
			c.Stop("n3")
			c.Isolate("n3")
			time.AfterFunc(time.Second, c.Heal)
			return operatorAt(t, c.Start("n3"))
		}
		startSlowly().do("DELETE /v1/maps/numbers/entries/k", "", 204)
		c.WaitReady()
		var page openapi.Page
		startSlowly().get("/v1/maps/numbers/entries", &page)
		if len(page.Entries) != 1 || page.Entries[0].Key != "kept" {
			t.Errorf("got %+v, want only the entry that was kept", page.Entries)
		}
	})
}

// Whoever logs a user out everywhere lists the sessions, and must find the newest one.
func TestListingSessionsDuringAPartition(t *testing.T) {
	for name, count := range map[string]func(*testing.T, *imdgotest.Node) int{
		"API without the map": countListed,
		"API": func(t *testing.T, n *imdgotest.Node) int {
			numbersAt(t, n, imdgo.Authoritative())
			return countListed(t, n)
		},
		"Snapshot": func(t *testing.T, n *imdgotest.Node) (count int) {
			for _, err := range numbersAt(t, n, imdgo.Authoritative()).Snapshot(t.Context()) {
				check(t, err)
				count++
			}
			return count
		},
	} {
		t.Run(name, func(t *testing.T) {
			inCluster(t, 3, func(t *testing.T, c *imdgotest.Cluster) {
				sessions := numbersAt(t, c.Leader(), imdgo.Authoritative())
				check(t, sessions.Set(t.Context(), "laptop", 1))
				cut := c.Followers()[0]
				count(t, cut)
				c.Isolate(cut.Name)
				time.AfterFunc(1500*time.Millisecond, c.Heal)
				check(t, sessions.Set(t.Context(), "phone", 1))
				if n := count(t, cut); n != 2 {
					t.Errorf("found %d sessions, want 2", n)
				}
			})
		})
	}
}

func countListed(t *testing.T, n *imdgotest.Node) int {
	var page openapi.Page
	operatorAt(t, n).get("/v1/maps/numbers/entries", &page)
	return len(page.Entries)
}

func TestListingEndsDuringWrites(t *testing.T) {
	inCluster(t, 1, func(t *testing.T, c *imdgotest.Cluster) {
		m := numbersAt(t, c.Node("n1"))
		check(t, m.SetMany(t.Context(), map[string]int{"a": 1, "b": 1, "c": 1}))
		operator := operatorAt(t, c.Node("n1"))
		var page openapi.Page
		for i := 0; !page.Done; i++ {
			if i > 3 {
				t.Fatalf("the listing of three entries goes on with %+v", page)
			}
			operator.get("/v1/maps/numbers/entries?limit=1&cursor="+url.QueryEscape(page.Cursor), &page)
			check(t, m.Set(t.Context(), fmt.Sprint(i), 1))
		}
	})
}
