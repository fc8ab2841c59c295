package admin

import (
	"context"
	"encoding/json"
	"fmt"
	"math"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/manage"
	"github.com/inelpandzic/imdgo/internal/manage/openapi"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
	"github.com/inelpandzic/imdgo/monitor"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

type product struct {
	Name  string
	Stock int
	Since time.Time
}

// newShop returns a cache with a few entries.
func newShop(t *testing.T) *imdgo.Cache {
	t.Helper()
	c, err := imdgo.New()
	check(t, err)
	t.Cleanup(func() { check(t, c.Close()) })
	products, err := imdgo.OpenMap[int, product](c, "products", imdgo.TTL(time.Hour), imdgo.MaxEntries(1000))
	check(t, err)
	for i := range 5 {
		check(t, products.Set(t.Context(), i, product{fmt.Sprint("p", i), i, time.Unix(0, 0)}))
	}
	check(t, c.Set("greeting", "hello"))
	return c
}

func TestEntryLifecycle(t *testing.T) {
	c := newClient(t, Handler(newShop(t), WithoutAuth()))
	header, body := c.do("GET /v1/maps/products/entries/3", "", 200)
	if body != `{"Name":"p3","Stock":3,"Since":"1970-01-01T00:00:00Z"}` || header.Get("ETag") == "" ||
		header.Get(ttlHeader) == "" {
		t.Errorf("GET: got body %s and headers %v, want product p3 with an ETag and a TTL", body, header)
	}
	if head, body := c.do("HEAD /v1/maps/products/entries/3", "", 200); body != "" ||
		head.Get("ETag") != strings.TrimPrefix(header.Get("ETag"), "W/") {
		t.Errorf("HEAD: got headers %v and body %q, want the ETag of GET and no body", head, body)
	}
	header, _ = c.do("GET /v1/maps/~default/entries/greeting", "", 200)
	old := c.with("If-Match", header.Get("ETag"))
	updated, _ := old.do("PUT /v1/maps/~default/entries/greeting", `4`, 204)
	_, body = old.do("PUT /v1/maps/~default/entries/greeting", `5`, 412)
	if want := strings.Trim(updated.Get("ETag"), `"`); !strings.Contains(body, `"version":"`+want+`"`) ||
		!strings.Contains(body, `"applied":"no"`) {
		t.Errorf("conflict response lacks version %s or applied=no: %s", want, body)
	}
	old.do("DELETE /v1/maps/~default/entries/greeting", "", 412)
	c.with("If-None-Match", "*").do("PUT /v1/maps/~default/entries/greeting", `5`, 412)
	c.with("If-None-Match", "*").do("PUT /v1/maps/~default/entries/99", `5`, 204)
	c.do("POST /v1/maps/~default/entries/99:expire", `{"ttl_ms":1000}`, 204)
	c.do("POST /v1/maps/~default/entries/99:expire", `{"ttl_ms":null}`, 204)
	if header, _ := c.do("GET /v1/maps/~default/entries/99?consistency=linearizable", "",
		200); header.Get(ttlHeader) != "" {
		t.Errorf("got headers %v, want no TTL after removing the expiry", header)
	}
	c.do("DELETE /v1/maps/~default/entries/99", "", 204)
	c.do("GET /v1/maps/~default/entries/99", "", 404)
	c.do("POST /v1/maps/~default/entries/99:expire", `{"ttl_ms":1000}`, 404)
	c.do("PUT /v1/maps/~default/entries/greeting?ttl_ms=60000", `"moin"`, 204)
	if _, body := c.with("Accept", "application/octet-stream").do("GET /v1/maps/~default/entries/greeting", "",
		200); !strings.HasSuffix(body, "moin") {
		t.Errorf("got stored bytes %q, want the suffix moin", body)
	}
}

// JSON does not identify Go types, and guessing them would be slow or wrong.
func TestOnlyProgramsWriteStructuredValues(t *testing.T) {
	c := newClient(t, Handler(newShop(t), WithoutAuth()))
	const advice = "delete the entry if your program can load it again"
	for _, value := range []string{`{"Name":"new"}`, "[" + strings.Repeat("null,", maxValueBody/5-1) + "0]", "null"} {
		if _, body := c.do("PUT /v1/maps/~default/entries/k", value, 400); !strings.Contains(body, advice) {
			t.Errorf("PUT %.20s: got %s, want advice to delete the entry", value, body)
		}
	}
	if _, body := c.do("PUT /v1/maps/products/entries/3", "5", 400); !strings.Contains(body, "admin.product") {
		t.Errorf("PUT over a struct: got %s, want the name of its type", body)
	}
	for _, value := range []string{`"text"`, "2.5", "true", `{"base64":"/wA="}`} {
		c.do("PUT /v1/maps/~default/entries/k", value, 204)
		if _, body := c.do("GET /v1/maps/~default/entries/k", "", 200); body != value {
			t.Errorf("after PUT %s, GET returned %s, want the same value", value, body)
		}
	}
}

func TestAnyKeyWorksInPath(t *testing.T) {
	cache := newShop(t)
	c := newClient(t, Handler(cache, WithoutAuth()))
	for _, key := range []string{"a/b", "..", ".", "a b%20c", "ü", "x:expire", "a?b#c", "//", "~"} {
		path := strings.ReplaceAll(url.PathEscape(key), ".", "%2E")
		c.do("PUT /v1/maps/~default/entries/"+path, `1`, 204)
		if v, ok := cache.Get(key); !ok || v != int64(1) {
			t.Errorf("Get(%q) = %v, want 1", key, v)
		}
		c.do("POST /v1/maps/~default/entries/"+path+":expire", `{"ttl_ms":1000}`, 204)
	}
	c.do("PUT /v1/maps/~default/entries/~?key_encoding=base64", `1`, 204)
	c.do("PUT /v1/maps/~default/entries/_w?key_encoding=base64", `1`, 204)
	for _, key := range []string{"", "\xff"} {
		if _, ok := cache.Get(key); !ok {
			t.Errorf("no entry under %q", key)
		}
	}
	var page struct{ Entries []openapi.Entry }
	c.get("/v1/maps/~default/entries?prefix=_w&key_encoding=base64", &page)
	if len(page.Entries) != 1 || page.Entries[0].KeyBase64 != "_w" {
		t.Errorf("got page %+v, want one entry with the base64 key _w", page)
	}
	check(t, cacheMap(t, cache, "~odd").Set(t.Context(), "k", "v"))
	c.do("GET /v1/maps/~~odd/entries/k", "", 200)
}

func cacheMap(t *testing.T, c *imdgo.Cache, name string) *imdgo.Map[string, string] {
	m, err := imdgo.OpenMap[string, string](c, name)
	check(t, err)
	return m
}

func TestPaginationCoversAllEntries(t *testing.T) {
	c := newClient(t, Handler(newShop(t), WithoutAuth()))
	var keys []string
	for cursor, done := "", false; !done; {
		var page struct {
			Entries []openapi.Entry
			Cursor  string
			Done    bool
		}
		c.get("/v1/maps/products/entries?limit=2&values=1&cursor="+url.QueryEscape(cursor), &page)
		for _, e := range page.Entries {
			keys = append(keys, e.Key)
			if !json.Valid(e.Value) || *e.TTL < 1000 {
				t.Errorf("got entry %+v, want a JSON value and a TTL of at least 1 s", e)
			}
		}
		cursor, done = page.Cursor, page.Done
	}
	slices.Sort(keys)
	if !slices.Equal(keys, []string{"0", "1", "2", "3", "4"}) {
		t.Errorf("listed keys %q, want 0 to 4", keys)
	}
}

func TestInvalidRequestsAreQuoted(t *testing.T) {
	c := newClient(t, Handler(newShop(t), WithoutAuth()))
	for request, quoted := range map[string]string{
		"GET /v1/status?verbose=1":                           "verbose",
		"GET /v1/maps/products/entries?limit=many":           "many",
		"GET /v1/maps/products/entries?limit=0":              "0",
		"GET /v1/maps/products/entries?limit=1&limit=2":      "limit",
		"GET /v1/maps/products/entries?cursor=x":             "x",
		"GET /v1/maps/products/entries/one":                  "one",
		"GET /v1/maps/products/entries/1?consistency=weak":   "weak",
		"GET /v1/maps/products/entries/1?key_encoding=rot13": "rot13",
		"GET /v1/series?step=0":                              "0",
		"GET /v1/series?from=5&to=4":                         "range [5, 4]",
		"GET /livez?format=xml":                              "xml",
		"DELETE /v1/maps/products/entries":                   "X-Imdgo-Confirm: products",
		"POST /v1/maps/products/entries/1:expire":            "body is empty",
	} {
		if _, body := c.do(request, "", 400); !strings.Contains(body, quoted) {
			t.Errorf("%s: got %s, want it to contain %q", request, body, quoted)
		}
	}
	for body, quoted := range map[string]string{
		`{}`:             "ttl_ms",
		`{"ttl":1}`:      "ttl",
		`{"ttl_ms":-1}`:  "-1",
		`[`:              "not valid",
		`{"ttl_ms":1}{}`: "more than one",
	} {
		_, response := c.do("POST /v1/maps/products/entries/1:expire", body, 400)
		if !strings.Contains(response, quoted) {
			t.Errorf("expire with body %s: got %s, want it to contain %q", body, response, quoted)
		}
	}
	c.with("If-Match", "W/x").do("PUT /v1/maps/products/entries/1", "{}", 400)
	c.with("If-None-Match", `"5"`).do("PUT /v1/maps/products/entries/1", "{}", 400)
	c.do("PUT /v1/maps/products/entries/1", "{", 400)
	c.do("PUT /v1/maps/none/entries/1", "{}", 404)
	c.do("GET /v2/status", "", 404)
	c.do("POST /v1/members/x:promote", "", 404)
	c.do("POST /v1/members/x:transfer", "", 409)
	c.do("DELETE /v1/members/x", "", 409)
	c.do("POST /v1/recover", "", 400)
	if header, _ := c.do("PUT /v1/status", "", 405); header.Get("Allow") != "GET" {
		t.Errorf("Allow = %q, want GET", header.Get("Allow"))
	}
}

func TestErrorsQuoteAtMostALine(t *testing.T) {
	c := newClient(t, Handler(newShop(t), WithoutAuth()))
	long := strings.Repeat("7", 2000)
	for _, r := range []struct {
		request, body string
		status        int
	}{
		{"GET /" + long, "", 404},
		{"GET /v1//" + long, "", 404},
		{long + " /v1/status", "", 405},
		{"GET /v1/maps/products/entries/" + long, "", 400},
		{"GET /v1/maps/~default/entries/" + long, "", 404},
		{"GET /v1/maps/" + long + "/entries/k", "", 404},
		{"DELETE /v1/members/" + long, "", 409},
		{"DELETE /v1/maps/" + long + "/entries", "", 400},
		{"POST /v1/members/" + long + ":transfer", "", 409},
		{"PUT /v1/maps/~default/entries/k", long, 400},
		{"PUT /v1/maps/~default/entries/k", long + "e999", 400},
		{"POST /v1/maps/~default/entries:get", `{"` + long + `":1}`, 400},
		{"POST /v1/maps/~default/entries:list", `{"limit":` + long + `}`, 400},
	} {
		if _, body := c.do(r.request, r.body, r.status); len(body) > 500 {
			t.Errorf("%.50s with the body %.20s: the error has %d bytes: %.200s", r.request, r.body, len(body), body)
		}
	}
}

func TestMapOptionsAndClear(t *testing.T) {
	cache := newShop(t)
	c := newClient(t, Handler(cache, WithoutAuth()))
	var all struct{ Maps []openapi.Map }
	c.get("/v1/maps", &all)
	if m := all.Maps[1]; m.Name != "products" || m.TTL != 3600_000 || m.MaxEntries != 1000 || m.Policy != "S3FIFO" ||
		m.Entries != 5 {
		t.Errorf("got map %+v, want products with its options and 5 entries", m)
	}
	c.with(confirmHeader, "products").do("DELETE /v1/maps/products/entries", "", 204)
	c.with(confirmHeader, "~default").do("DELETE /v1/maps/~default/entries", "", 204)
	if cache.Stats().Entries != 0 {
		t.Errorf("got %d entries after clearing all maps, want 0", cache.Stats().Entries)
	}
	events, _, _ := manage.Of(cache).Events(0)
	last := events[len(events)-1]
	if last.Name != "map_cleared" || last.Details["actor"] == "" {
		t.Errorf("got last event %+v, want map_cleared with an actor", last)
	}
}

// math.MaxInt means "no limit" whatever the size of an int. make test-386 runs this test.
func TestLimitIsRemovedOn32Bits(t *testing.T) {
	cache := newShop(t)
	partitioned, err := imdgo.OpenPartitionedMap[int, int](cache, "partitioned", imdgo.MaxEntries(1000))
	check(t, err)
	check(t, partitioned.Set(t.Context(), 1, 1))
	partitioned, err = imdgo.OpenPartitionedMap[int, int](cache, "partitioned", imdgo.MaxEntries(math.MaxInt))
	check(t, err)
	check(t, partitioned.Set(t.Context(), 1, 1))
	products, err := imdgo.OpenMap[int, product](cache, "products", imdgo.MaxEntries(math.MaxInt))
	check(t, err)
	check(t, products.Set(t.Context(), 1, product{}))
	for _, m := range cache.Cluster().Maps() {
		if m.MaxEntries != 0 {
			t.Errorf("the limit of %q is %d, want 0, which means none", m.Name, m.MaxEntries)
		}
	}
}

// Any member reports on the whole cluster, and can manage the other members.
func TestMemberOperations(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := imdgotest.NewCluster(t, 3)
		c := newClient(t, Handler(cluster.Followers()[0].Cache, WithoutAuth()))
		other := cluster.Followers()[1]
		id := url.PathEscape(other.Cache.Stats().NodeID)
		c.do("POST /v1/members/"+id+":transfer", "", 204)
		if cluster.Leader().Name != other.Name {
			t.Errorf("after the leadership transfer, leader = %s, want %s", cluster.Leader().Name, other.Name)
		}
		c.do("POST /v1/members/~any:transfer", "", 204)
		c.do("DELETE /v1/members/"+id, "", 409) // it is reachable
		c.do("POST /v1/verify", "", 200)
		cluster.Kill(other.Name)
		var now openapi.Status
		imdgotest.Eventually(t, 10*time.Second, func() error {
			c.get("/v1/status", &now)
			if now.Unreachable != 1 || now.Health != "warning" || now.Voters != 3 {
				return fmt.Errorf("got status %+v, want a warning with 1 of 3 voters unreachable", now)
			}
			return nil
		})
		var all struct{ Members []openapi.Member }
		c.get("/v1/members", &all)
		if len(all.Members) != 3 ||
			slices.ContainsFunc(all.Members, func(m openapi.Member) bool { return m.SafeToStop }) {
			t.Errorf("got members %+v, want 3, none of them safe to stop", all.Members)
		}
		c.do("DELETE /v1/members/"+id, "", 204)
		cluster.Start(other.Name)
		cluster.WaitReady()
	})
}

func TestWriteProbePassesWhileVoterIsReplaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := imdgotest.NewCluster(t, 4, imdgotest.WithCacheOptions(imdgo.WithMaxVoters(3)))
		names := make(map[monitor.Role]string)
		for _, m := range cluster.Leader().Cache.Cluster().Members() {
			names[m.Role] = strings.TrimSuffix(m.Address, ":6701")
		}
		c := newClient(t, Handler(cluster.Node(names[monitor.RoleNonVoter]).Cache, WithoutAuth()))
		cluster.Kill(names[monitor.RoleFollower])
		start := time.Now()
		c.do("GET /readyz/writes", "", 200)
		if took := time.Since(start); took > 100*time.Millisecond {
			t.Errorf("probe took %v, want at most 100ms", took)
		}
	})
}

func TestProbesDuringOutages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := imdgotest.NewCluster(t, 3)
		n1 := cluster.Node("n1")
		c := newClient(t, Handler(n1.Cache, WithoutAuth()))
		for _, path := range []string{"/livez", "/startupz", "/readyz", "/readyz/writes"} {
			c.do("GET "+path, "", 200)
		}
		cluster.Isolate("n1")
		time.Sleep(5 * time.Second)
		c.do("GET /livez", "", 200)
		c.do("GET /startupz", "", 200)
		c.do("GET /readyz", "", 200)
		if _, body := c.do("GET /readyz/writes?format=json", "", 503); !strings.Contains(body, `"ok":false`) {
			t.Error(body)
		}
		if _, body := c.do("PUT /v1/maps/~default/entries/k", "1", 503); !strings.Contains(body, `"applied":"no"`) {
			t.Error(body)
		}
		cluster.Kill("n1")
		c = newClient(t, Handler(cluster.Start("n1").Cache, WithoutAuth())) // still isolated, so it cannot join
		c.do("GET /readyz", "", 503)
		c.do("GET /livez", "", 200)
		cluster.Stop("n1")
		c.do("GET /livez", "", 503)
		c.do("GET /v1/status", "", 200)
		c.do("GET /metrics", "", 200)
	})
}

// A client that disconnects causes no server error, and the change that it has requested may still complete.
func TestCanceledRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := imdgotest.NewCluster(t, 3)
		cache := cluster.Followers()[0].Cache
		canceled, cancel := context.WithCancel(t.Context())
		cancel()
		for _, test := range []struct {
			method, path, applied string
			status                int
		}{
			{"DELETE", "/v1/maps/~default/entries/k", "no", http.StatusServiceUnavailable},
			{"POST", "/v1/members/~any:transfer", "unknown", http.StatusGatewayTimeout},
		} {
			r := httptest.NewRequestWithContext(canceled, test.method, test.path, nil)
			w := httptest.NewRecorder()
			Handler(cache, WithoutAuth()).ServeHTTP(w, r)
			var p problem
			check(t, json.Unmarshal(w.Body.Bytes(), &p))
			if w.Code != test.status || p.Type != "imdgo:timeout" || p.Applied != test.applied {
				t.Errorf("%s %s: status %d: %s", test.method, test.path, w.Code, w.Body)
			}
		}
		events, _, _ := manage.Of(cache).Events(0)
		isAudit := func(e monitor.Event) bool {
			return e.Name == "leadership_transferred" && e.Details["outcome"] == "unknown"
		}
		if !slices.ContainsFunc(events, isAudit) {
			t.Errorf("the transfer is not among the events: %v", events)
		}
	})
}

func TestPartitionsAreShown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := imdgotest.NewCluster(t, 2)
		m, err := imdgo.OpenPartitionedMap[string, int](cluster.Node("n1").Cache, "m")
		check(t, err)
		check(t, m.Set(t.Context(), "k", 1))
		cluster.WaitReady()
		time.Sleep(3 * time.Second)
		c := newClient(t, Handler(cluster.Node("n2").Cache, WithoutAuth()))
		var all struct{ Partitions []openapi.Partition }
		c.get("/v1/partitions", &all)
		if len(all.Partitions) != 8 || len(all.Partitions[3].Replicas) != 2 {
			t.Errorf("got %+v, want 8 partitions with 2 replicas each", all)
		}
		c.do("GET /v1/maps/m/entries/k", "", 200)
		c.do("GET /v1/maps/m/entries?values=1", "", 200)
	})
}

func TestSeriesEventsAndHashes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := imdgotest.NewCluster(t, 1)
		cache := cluster.Node("n1").Cache
		for range 30 {
			check(t, cache.Set("k", 1))
			time.Sleep(time.Second)
		}
		c := newClient(t, Handler(cache, WithoutAuth()))
		c.do("GET /v1/state-hash", "", 200)
		c.do("GET /v1/problems", "", 200)
		c.do("GET /v1/openapi.json", "", 200)
		var events struct {
			Events []openapi.Event
			Next   string
		}
		c.get("/v1/events", &events)
		if len(events.Events) == 0 || events.Next == "0" {
			t.Errorf("got %+v, want events and a nonzero cursor", events)
		}
		c.get("/v1/events?after="+events.Next, &events)
		if len(events.Events) != 0 {
			t.Errorf("got %+v, want no events after the cursor", events)
		}
		now := cluster.Clock().Node("n1").Now().Unix()
		var all struct{ Series []openapi.Series }
		c.get(fmt.Sprintf("/v1/series?from=%d&to=%d&name=writes&step=10", now-60, now), &all)
		if len(all.Series) != 1 || len(all.Series[0].Timestamps) < 3 || all.Series[0].Mean[1] < 0.5 {
			t.Errorf("got %+v, want one series with at least 3 samples that show the writes", all)
		}
	})
}

func writeTokens(t *testing.T, file, text string) {
	t.Helper()
	check(t, os.WriteFile(file, []byte(text), 0o600))
}

func TestHandlerWithoutAuthenticationServesOnlyProbes(t *testing.T) {
	cache := newShop(t)
	check(t, cache.WaitReady(t.Context()))
	wildcards := strings.NewReplacer("{map}", "~default", "{key}", "greeting", "{$}", "", "{", "", "...}", "", "}", "")
	for _, opts := range [][]Option{nil, {ReadOnly(), HideValues(), WithHosts("localhost")}} {
		h := newHandler(cache, opts)
		c := newClient(t, http.HandlerFunc(h.ServeHTTP))
		var served []string
		for _, rt := range slices.Concat(h.routes(), h.consoleRoutes()) {
			if rt.isProbe {
				c.do(rt.pattern, "", 200)
				served = append(served, rt.pattern)
				continue
			}
			_, body := c.do(wildcards.Replace(rt.pattern), `"forged"`, 403)
			if !strings.Contains(body, "WithTokenFile") || !strings.Contains(body, "WithoutAuth") {
				t.Errorf("%s: the response does not name both options: %s", rt.pattern, body)
			}
		}
		want := []string{"GET /livez", "GET /startupz", "GET /readyz", "GET /readyz/writes"}
		if !slices.Equal(served, want) {
			t.Errorf("the handler serves %q, want %q", served, want)
		}
	}
	if got, _ := cache.Get("greeting"); got != "hello" {
		t.Errorf("a caller without a token has changed the entry to %v", got)
	}
}

func TestWithoutAuthHasNoEffectBesideTokens(t *testing.T) {
	file := filepath.Join(t.TempDir(), "tokens")
	writeTokens(t, file, "read:reader-token-001")
	for _, opts := range [][]Option{{WithoutAuth(), WithTokenFile(file)}, {WithTokenFile(file), WithoutAuth()}} {
		c := newClient(t, Handler(newShop(t), opts...))
		c.do("GET /metrics", "", 401)
		c.with("Authorization", "Bearer reader-token-001").do("PUT /v1/maps/~default/entries/k", "1", 403)
	}
}

// A session's key is its cookie, so whoever has the monitoring system's token must not list keys.
func TestMetricsRoleReadsNothingElse(t *testing.T) {
	file := filepath.Join(t.TempDir(), "tokens")
	writeTokens(t, file, "metrics:scraper-token-01")
	c := newClient(t, Handler(newShop(t), WithTokenFile(file)))
	asScraper := c.with("Authorization", "Bearer scraper-token-01")
	asScraper.do("GET /metrics", "", 200)
	asScraper.do("GET /v1/maps/products/entries", "", 403)
	for _, rt := range c.Handler.(*handler).routes() {
		if strings.Contains(rt.pattern, "/v1/") && rt.role <= scraper {
			t.Errorf("the role metrics may call %s", rt.pattern)
		}
	}
}

func TestTokenRoles(t *testing.T) {
	testtier.Standard(t)
	file := filepath.Join(t.TempDir(), "tokens")
	writeTokens(t, file, "# people\nread:reader-token-001\nwrite: writer-token-001\n\nadmin:admin-token-0001\n")
	cache := newShop(t)
	c := newClient(t, Handler(cache, WithTokenFile(file)))
	as := func(token string) *client { return c.with("Authorization", "Bearer "+token) }
	c.do("GET /livez", "", 200)
	c.do("GET /v1/status", "", 401)
	as("wrong").do("GET /metrics", "", 401)
	as("reader-token-001").do("GET /metrics", "", 200)
	as("reader-token-001").do("DELETE /v1/maps/products/entries/1", "", 403)
	as("writer-token-001").do("DELETE /v1/maps/products/entries/1", "", 204)
	as("writer-token-001").do("POST /v1/verify", "", 403)
	as("admin-token-0001").do("POST /v1/verify", "", 200)
	as("writer-token-001").do("GET /v1/state-hash", "", 403)
	as("admin-token-0001").do("GET /v1/state-hash", "", 200)

	writeTokens(t, file, "read:reader-token-002\n")
	imdgotest.Eventually(t, 10*time.Second, func() error {
		if _, err := c.Handler.(*handler).tokens.check(withToken("reader-token-002"), "x"); err != nil {
			return err
		}
		return nil
	})
	as("reader-token-001").do("GET /metrics", "", 401)
	check(t, os.Remove(file))
	time.Sleep(tokenPollInterval)
	header, _ := as("reader-token-002").do("GET /metrics", "", 503)
	if header.Get("Retry-After") == "" {
		t.Errorf("got headers %v, want Retry-After", header)
	}
	if events, _, _ := manage.Of(cache).Events(0); events[len(events)-1].Details["path"] != file {
		t.Errorf("the log does not name the file: %+v", events[len(events)-1])
	}
	for _, text := range []string{"", "root:0123456789abcdef", "read:0123456789abcd", "read",
		strings.Repeat("read:0123456789abcdef\n", maxTokenFileSize/20)} {
		writeTokens(t, file, text)
		if valid, err := readTokens(file); err == nil {
			t.Errorf("readTokens of %.40q returned %d tokens, want an error", text, len(valid))
		}
	}
}

func TestInvalidTokensAreRateLimited(t *testing.T) {
	file := filepath.Join(t.TempDir(), "tokens")
	writeTokens(t, file, "read:reader-token-001\n")
	h := newHandler(newShop(t), []Option{WithTokenFile(file)})
	rejected := 0
	for range 100 {
		if _, _, err := h.authorize(withToken("guess"), reader); err.(problem).Status == 429 {
			rejected++
		}
	}
	if rejected < 80 {
		t.Errorf("%d of 100 guesses were rate-limited, want at least 80", rejected)
	}
	// Behind a proxy, attackers and operators share one address.
	if _, _, err := h.authorize(withToken("reader-token-001"), reader); err != nil {
		t.Errorf("the valid token was rejected: %v", err)
	}
}

func TestReadOnlyAndHiddenValues(t *testing.T) {
	c := newClient(t, Handler(newShop(t), ReadOnly(), HideValues(), WithoutAuth()))
	c.do("DELETE /v1/maps/products/entries/1", "", 403)
	c.do("PUT /v1/maps/products/entries/1", "{}", 403)
	c.do("GET /v1/maps/products/entries/1", "", 403)
	c.do("HEAD /v1/maps/products/entries/1", "", 200)
	if _, body := c.do("GET /v1/maps/products/entries?values=1", "", 200); strings.Contains(body, "Stock") {
		t.Error(body)
	}
}

func withToken(token string) *http.Request {
	r := httptest.NewRequest("GET", "/", nil)
	r.Header.Set("Authorization", "Bearer "+token)
	return r
}

// faultyContext panics on a lookup of a value that the server has not set.
type faultyContext struct{ context.Context }

func (faultyContext) Value(key any) any {
	if key != http.LocalAddrContextKey {
		panic("unknown key")
	}
	return nil
}

func TestFaultyRequestContextDoesNotStopTheCache(t *testing.T) {
	cache := newShop(t)
	r := httptest.NewRequestWithContext(faultyContext{context.Background()}, http.MethodDelete,
		"http://localhost/v1/maps/~default/entries/greeting", nil)
	r.RemoteAddr = "127.0.0.1:1"
	w := httptest.NewRecorder()
	Handler(cache, WithoutAuth()).ServeHTTP(w, r)
	if w.Code != http.StatusNoContent {
		t.Errorf("got status %d, want 204: %s", w.Code, w.Body)
	}
	check(t, cache.Set("greeting", "hello"))
}
