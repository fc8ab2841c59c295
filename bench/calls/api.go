package main

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"

	"github.com/inelpandzic/imdgo/admin"
)

var clusterRequests = []call{
	request("GET /livez", stored, ""),
	request("GET /startupz", stored, ""),
	request("GET /readyz", stored, ""),
	request("GET /readyz/writes", stored, ""),
	request("GET /metrics", stored, ""),
	request("GET /v1/openapi.json", stored, ""),
	request("GET /v1/status", stored, ""),
	request("GET /v1/members", stored, ""),
	request("GET /v1/problems", stored, ""),
	request("GET /v1/events", stored, ""),
	request("GET /v1/series", stored, ""),
	request("GET /v1/state-hash", stored, ""),
	request("POST /v1/verify", stored, ""),
	request("GET /v1/maps", stored, ""),
}

var entryRequests = []call{
	request("GET /v1/maps/{map}/entries", stored, ""),
	request("DELETE /v1/maps/{map}/entries", emptied, ""),
	request("GET /v1/maps/{map}/entries/{key}", stored, ""),
	request("PUT /v1/maps/{map}/entries/{key}", stored, `"{value}"`),
	request("DELETE /v1/maps/{map}/entries/{key}", consumed, ""),
	request("POST /v1/maps/{map}/entries/{key}", stored, `{"ttl_ms": 3600000}`),
	request("POST /v1/maps/{map}/entries:list", stored, `{"format": "json"}`),
	request("POST /v1/maps/{map}/entries:get", stored, `{"key": "{key}"}`),
	request("POST /v1/maps/{map}/entries:set", stored, `{"key": "{key}", "value": "{value}"}`),
	request("POST /v1/maps/{map}/entries:delete", consumed, `{"key": "{key}"}`),
	request("POST /v1/maps/{map}/entries:expire", stored, `{"key": "{key}", "ttl_ms": 3600000}`),
}

var (
	tagRequests      = []call{request("DELETE /v1/tags/{tag}", consumed, "")}
	tagBatchRequests = []call{request("POST /v1/tags:invalidate", consumed, `{"tags": ["{keys}"]}`)}
)

// actions holds what the path of a route needs at its end.
var actions = map[string]string{
	"POST /v1/members/{id}":             ":transfer",
	"POST /v1/maps/{map}/entries/{key}": ":expire",
}

// request returns the call of a route over loopback. Its floor sends the same request to a handler that does nothing.
func request(route string, p pattern, payload string) call {
	method, path, _ := strings.Cut(route+actions[route], " ")
	b := func(f *fixture, s *httptest.Server, keys []string) {
		send(f, s, method, f.expand(path, keys), f.expand(payload, keys))
	}
	return call{route, p, each(openAPI, b), floor{emptyRequestName, each(openEmptyServer, b)}}
}

const emptyRequestName = "a request to an empty handler"

// emptyRequest is the floor of calls that need a round trip.
var emptyRequest = floor{emptyRequestName, each(openEmptyServer, func(f *fixture, s *httptest.Server, _ []string) {
	send(f, s, http.MethodGet, "/", "")
})}

// expand fills in the placeholders of a path, a payload or an argument.
func (f *fixture) expand(text string, keys []string) string {
	if strings.Contains(text, "{value}") {
		text = strings.ReplaceAll(text, "{value}", string(f.value.([]byte)))
	}
	text = strings.ReplaceAll(text, "{keys}", strings.Join(keys, `","`))
	text = strings.ReplaceAll(text, "{key}", keys[0])
	text = strings.ReplaceAll(text, "{tag}", keys[0])
	text = strings.ReplaceAll(text, "{id}", "~any")
	return strings.ReplaceAll(text, "{map}", f.mapName)
}

// openAPI serves the management API, with the contents of a new map.
func openAPI(f *fixture) (*httptest.Server, contents) {
	var c contents
	switch f.value.(type) {
	case []byte: // the API cannot write a struct
		_, c = openMap[[]byte](f)
	default:
		_, c = openWritable(f)
	}
	return serve(f, admin.Handler(f.cache(), admin.WithoutAuth())), c
}

func openEmptyServer(f *fixture) (*httptest.Server, contents) {
	return serve(f, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if _, err := io.Copy(io.Discard, r.Body); err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
		}
	})), contents{}
}

func serve(f *fixture, h http.Handler) *httptest.Server {
	s := httptest.NewServer(h)
	s.Client().Timeout = patience
	f.atEnd(s.Close)
	return s
}

func send(f *fixture, s *httptest.Server, method, path, payload string) {
	r := must(http.NewRequest(method, s.URL+path, strings.NewReader(payload)))
	r.Header.Set("Content-Type", "application/json")
	r.Header.Set("X-Imdgo-Confirm", f.mapName)
	response := must(s.Client().Do(r))
	defer response.Body.Close()
	checkResponse(response)
}

// checkResponse reads a response, and fails unless its request has taken effect.
func checkResponse(r *http.Response) {
	if r.StatusCode != http.StatusOK && r.StatusCode != http.StatusNoContent {
		check(fmt.Errorf("%s: %.300s", r.Status, must(io.ReadAll(r.Body))))
	}
	must(io.Copy(io.Discard, r.Body))
}
