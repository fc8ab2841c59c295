package readthrough

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"
)

const requestTimeout = 5 * time.Second

// serve serves a table over HTTP, until the server is closed. It returns the address on which it listens.
func serve(t table, addr string) (*http.Server, string, error) {
	listener, err := net.Listen("tcp", addr)
	if err != nil {
		return nil, "", err
	}
	mux := http.NewServeMux()
	mux.Handle("GET /{ids}", handler(t.read))
	mux.Handle("POST /{ids}", handler(t.update))
	server := &http.Server{Handler: mux}
	go func() { _ = server.Serve(listener) }() // if it fails, so do the requests
	return server, listener.Addr().String(), nil
}

func handler(do func(ctx context.Context, ids []int) ([]row, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		var ids []int
		for text := range strings.SplitSeq(r.PathValue("ids"), ",") {
			id, err := strconv.Atoi(text)
			if err != nil {
				http.Error(w, err.Error(), http.StatusBadRequest)
				return
			}
			ids = append(ids, id)
		}
		rows, err := do(r.Context(), ids)
		if err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
		_ = json.NewEncoder(w).Encode(rows) // the client fails on a truncated response
	}
}

// A remoteTable is the client of [serve]. Like a database driver, it writes and reads in the caller's goroutine. The
// goroutines of an [http.Client] would add latency and CPU time to every cache, and so hide their differences. Its
// connections end with the server.
type remoteTable struct {
	addr string

	mu   sync.Mutex // guards idle
	idle []*conn
}

type conn struct {
	net.Conn
	reader *bufio.Reader
}

func (t *remoteTable) read(_ context.Context, ids []int) ([]row, error) {
	return t.do(http.MethodGet, ids)
}

func (t *remoteTable) update(_ context.Context, ids []int) ([]row, error) {
	return t.do(http.MethodPost, ids)
}

func (t *remoteTable) do(method string, ids []int) ([]row, error) {
	c, err := t.takeConn()
	if err != nil {
		return nil, err
	}
	body, err := c.roundTrip(method, ids)
	if err != nil {
		return nil, errors.Join(err, c.Close())
	}
	t.mu.Lock()
	t.idle = append(t.idle, c)
	t.mu.Unlock()

	var rows []row
	if err := json.Unmarshal(body, &rows); err != nil {
		return nil, err
	}
	if len(rows) != len(ids) {
		return nil, fmt.Errorf("got %d rows, want %d", len(rows), len(ids))
	}
	return rows, nil
}

// takeConn returns an idle connection, or else a new one.
func (t *remoteTable) takeConn() (*conn, error) {
	t.mu.Lock()
	if last := len(t.idle) - 1; last >= 0 {
		defer t.mu.Unlock()
		c := t.idle[last]
		t.idle = t.idle[:last]
		return c, nil
	}
	t.mu.Unlock()
	c, err := net.DialTimeout("tcp", t.addr, requestTimeout)
	if err != nil {
		return nil, err
	}
	return &conn{c, bufio.NewReader(c)}, nil
}

// roundTrip sends a request, and returns the body of the response.
func (c *conn) roundTrip(method string, ids []int) ([]byte, error) {
	if err := c.SetDeadline(time.Now().Add(requestTimeout)); err != nil {
		return nil, err
	}
	texts := make([]string, len(ids))
	for i, id := range ids {
		texts[i] = strconv.Itoa(id)
	}
	_, err := fmt.Fprintf(c, "%s /%s HTTP/1.1\r\nHost: bench\r\n\r\n", method, strings.Join(texts, ","))
	if err != nil {
		return nil, err
	}
	response, err := http.ReadResponse(c.reader, nil)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		return nil, err
	}
	if response.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s: %s", response.Status, body)
	}
	return body, nil
}
