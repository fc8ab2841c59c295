package readthrough

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strconv"
	"time"
)

const (
	requestTimeout = 5 * time.Second
	// maxConns limits the connections to a server. Additional requests queue, which counts toward their latency.
	maxConns = 128
)

// serve serves a table over HTTP, on a loopback address.
func serve(t table) *httptest.Server {
	mux := http.NewServeMux()
	mux.Handle("GET /{id}", handler(t.read))
	mux.Handle("POST /{id}", handler(t.update))
	return httptest.NewServer(mux)
}

func handler(do func(ctx context.Context, id int) (row, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		id, err := strconv.Atoi(r.PathValue("id"))
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		result, err := do(r.Context(), id)
		if err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
		_ = json.NewEncoder(w).Encode(result) // the client fails on a truncated response
	}
}

// A remoteTable is the client of [serve]. Its connections end with the server.
type remoteTable struct {
	url    string
	client *http.Client
}

func newRemoteTable(url string) remoteTable {
	transport := &http.Transport{MaxConnsPerHost: maxConns, MaxIdleConnsPerHost: maxConns}
	return remoteTable{url, &http.Client{Transport: transport, Timeout: requestTimeout}}
}

func (t remoteTable) read(ctx context.Context, id int) (row, error) {
	return t.do(ctx, http.MethodGet, id)
}

func (t remoteTable) update(ctx context.Context, id int) (row, error) {
	return t.do(ctx, http.MethodPost, id)
}

func (t remoteTable) do(ctx context.Context, method string, id int) (r row, err error) {
	request, err := http.NewRequestWithContext(ctx, method, t.url+"/"+strconv.Itoa(id), nil)
	if err != nil {
		return row{}, err
	}
	response, err := t.client.Do(request)
	if err != nil {
		return row{}, err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		return row{}, err
	}
	if response.StatusCode != http.StatusOK {
		return row{}, fmt.Errorf("%s: %s", response.Status, body)
	}
	err = json.Unmarshal(body, &r)
	return r, err
}
