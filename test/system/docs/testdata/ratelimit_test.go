package ratelimit

import (
	"bufio"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/inelpandzic/imdgo"
)

// net/http cancels a request's context when the client closes its sending side, but still delivers the response.
func TestRateLimitHoldsForHalfClosedConnections(t *testing.T) {
	must := func(errs ...error) {
		t.Helper()
		if err := errors.Join(errs...); err != nil {
			t.Fatal(err)
		}
	}
	cache, err := imdgo.New()
	must(err)
	defer cache.Close()
	must(cache.WaitReady(t.Context()))
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		<-r.Context().Done()
		if !allow(r.Context(), cache, "ada") {
			w.WriteHeader(http.StatusTooManyRequests)
		}
	}))
	defer server.Close()
	served := 0
	for range 500 {
		conn, err := net.Dial("tcp", server.Listener.Addr().String())
		must(err)
		_, err = io.WriteString(conn, "GET / HTTP/1.1\r\nHost: shop\r\n\r\n")
		must(err, conn.(*net.TCPConn).CloseWrite())
		resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
		must(err, conn.Close())
		if resp.StatusCode == http.StatusOK {
			served++
		}
	}
	if served != 100 {
		t.Errorf("%d of 500 requests were served, want 100", served)
	}
}
