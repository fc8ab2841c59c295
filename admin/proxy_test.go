package admin

import (
	"bytes"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"reflect"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo/internal/testutil/testproxy"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// roundTrip delivers a test client's request to its handler. useNginx replaces it.
var roundTrip = func(h http.Handler, r *http.Request) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	h.ServeHTTP(w, r)
	return w
}

// This reruns the client tests behind nginx. It omits TestAnyKeyWorksInPath, because nginx unescapes paths;
// TestAnyKeyWorksInBody covers those keys.
func TestThroughNginx(t *testing.T) {
	testtier.Long(t)
	useNginx(t)
	for _, test := range []func(*testing.T){
		TestEntryLifecycle, TestOnlyProgramsWriteStructuredValues, TestPaginationCoversAllEntries,
		TestInvalidRequestsAreQuoted, TestMapOptionsAndClear, TestMemberOperations, TestProbesDuringOutages,
		TestPartitionsAreShown, TestSeriesEventsAndHashes, TestTokenRoles, TestReadOnlyAndHiddenValues,
		TestConditionsAreNeverIgnored, TestOversizedBodyIsRejected, TestAnyKeyWorksInBody,
		TestInvalidCallsChangeNothing,
		TestReadersMayPost, TestWeakETagsAreAccepted, TestHeadOfEventStreamReturns, TestProxyMayReplaceTheHost,
		TestPostTags, TestInvalidatingTagsRequiresWriteRole, TestPendingTagsAreAccepted,
	} {
		name := runtime.FuncForPC(reflect.ValueOf(test).Pointer()).Name()
		t.Run(name[strings.LastIndexByte(name, '.')+1:], test)
	}
	header, _ := newClient(t, Handler(newShop(t), WithoutAuth())).do("GET /v1/maps/products/entries/1", "", 200)
	if !strings.HasPrefix(header.Get("ETag"), "W/") {
		t.Errorf("nginx has not compressed the response: %v", header)
	}
}

// useNginx puts nginx between clients and handlers. Tests in a synctest bubble cannot use a real network,
// so outside goroutines talk to nginx, while the test's goroutine calls the handler.
func useNginx(t *testing.T) {
	sent, arrived := make(chan *http.Request), make(chan *http.Request)
	served, received := make(chan *httptest.ResponseRecorder), make(chan *httptest.ResponseRecorder)
	base, _ := testproxy.Start(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		in := httptest.NewRequest(r.Method, r.RequestURI, bytes.NewReader(body))
		in.Header, in.Host = r.Header, r.Host
		arrived <- in
		relay(w, (<-served).Result())
	}))
	client, direct := newHTTPClient(t, nil), roundTrip
	client.Timeout = time.Minute
	go func() {
		for r := range sent {
			w := httptest.NewRecorder()
			out, _ := http.NewRequest(r.Method, base+r.RequestURI, r.Body)
			out.Header = r.Header
			if resp, err := client.Do(out); err != nil {
				t.Error(err)
			} else {
				relay(w, resp)
			}
			received <- w
		}
	}()
	t.Cleanup(func() { roundTrip = direct; close(sent) })
	roundTrip = func(h http.Handler, r *http.Request) *httptest.ResponseRecorder {
		for sent <- r; ; {
			select {
			case in := <-arrived:
				served <- direct(h, in)
			case w := <-received:
				return w
			}
		}
	}
}

func relay(w http.ResponseWriter, resp *http.Response) {
	defer resp.Body.Close()
	maps.Copy(w.Header(), resp.Header)
	w.WriteHeader(resp.StatusCode)
	_, _ = io.Copy(w, resp.Body)
}

func TestWeakETagsAreAccepted(t *testing.T) {
	c := newClient(t, Handler(newShop(t), WithoutAuth()))
	header, _ := c.do("GET /v1/maps/~default/entries/greeting", "", 200)
	weak := "W/" + strings.TrimPrefix(header.Get("ETag"), "W/")
	c.with("If-None-Match", weak).do("GET /v1/maps/~default/entries/greeting", "", 304)
	c.with("If-Match", weak).do("PUT /v1/maps/~default/entries/greeting", "1", 204)
	c.with("If-Match", weak).do("PUT /v1/maps/~default/entries/greeting", "2", 412)
}

func TestProxyMayReplaceTheHost(t *testing.T) {
	c := newClient(t, Handler(newShop(t), WithHosts("ops.example.org"), WithoutAuth()))
	const set, body = "POST /v1/maps/~default/entries:set", `{"key":"1","value":1}`
	own := c.with("Origin", "http://ops.example.org")
	own.do(set, body, 200)
	own.with("Sec-Fetch-Site", "same-site").do(set, body, 403)
	for _, origin := range []string{"http://evil.example", "http://ops.example.org:81", "http://localhost", "null"} {
		c.with("Origin", origin).do(set, body, 403)
	}
	c.with("Origin", "http://unlisted").do("POST /v1/maps/products/entries:get", `{"key":"1"}`, 200)
	c.with("Sec-Fetch-Site", "cross-site").do("POST /v1/maps/products/entries:get", `{"key":"1"}`, 403)
}

func TestConsoleWithoutTrailingSlash(t *testing.T) {
	newClient(t, http.StripPrefix("/imdgo", Handler(newShop(t), WithoutAuth()))).do("GET /imdgo", "", 200)
}
