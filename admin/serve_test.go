package admin

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/manage"
	"github.com/inelpandzic/imdgo/internal/testutil/testca"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// startServer serves a cache on a free port until the test finishes, and returns the address.
func startServer(t *testing.T, c *imdgo.Cache, config *tls.Config, opts ...Option) string {
	t.Helper()
	_, before, _ := manage.Of(c).Events(0)
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() {
		if config != nil {
			ended <- ServeTLS(ctx, c, "localhost:0", config, opts...)
		} else {
			ended <- Serve(ctx, c, "localhost:0", opts...)
		}
	}()
	t.Cleanup(func() { stop(); check(t, <-ended) })
	for {
		events, _, changed := manage.Of(c).Events(before)
		for _, e := range events {
			if e.Name == "admin_listening" {
				return e.Details["address"]
			}
		}
		select {
		case <-changed:
		case err := <-ended:
			t.Fatal(err)
		}
	}
}

// newHTTPClient returns a client whose idle connections are closed when the test finishes.
func newHTTPClient(t *testing.T, config *tls.Config) *http.Client {
	tr := &http.Transport{TLSClientConfig: config}
	t.Cleanup(tr.CloseIdleConnections)
	return &http.Client{Transport: tr, Timeout: 20 * time.Second}
}

func statusOf(t *testing.T, c *http.Client, r *http.Request) int {
	t.Helper()
	resp, err := c.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	_, _ = io.Copy(io.Discard, resp.Body)
	return resp.StatusCode
}

func newRequest(t *testing.T, method, url string, body io.Reader) *http.Request {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), method, url, body)
	check(t, err)
	return r
}

func TestServeNeedsTokensForOtherMachines(t *testing.T) {
	c := newShop(t)
	for _, addr := range []string{":0", "0.0.0.0:0"} {
		if err := Serve(t.Context(), c, addr); !errors.Is(err, imdgo.ErrInvalid) {
			t.Errorf("Serve(%q) without authentication = %v, want ErrInvalid", addr, err)
		}
		if err := Serve(t.Context(), c, addr, WithoutAuth()); !errors.Is(err, imdgo.ErrInvalid) {
			t.Errorf("Serve(%q) with WithoutAuth = %v, want ErrInvalid", addr, err)
		}
	}
	ctx, stop := context.WithCancel(t.Context())
	stop()
	file := filepath.Join(t.TempDir(), "tokens")
	writeTokens(t, file, "read:reader-token-001")
	check(t, Serve(ctx, c, ":0", WithTokenFile(file)))
	if err := Serve(t.Context(), c, "localhost:no"); err == nil || !strings.Contains(err.Error(), "localhost:no") {
		t.Errorf("Serve with an invalid port = %v, want an error that names the address", err)
	}
}

func TestOneCacheIsServedSeveralTimes(t *testing.T) {
	c := newShop(t)
	for _, addr := range []string{startServer(t, c, nil), startServer(t, c, nil, ReadOnly())} {
		if status := statusOf(t, newHTTPClient(t, nil), newRequest(t, "GET", "http://"+addr+"/v1/status",
			nil)); status != 200 {
			t.Errorf("%s: got status %d, want 200", addr, status)
		}
	}
}

// A malicious page in another browser tab sends requests to the API on localhost.
func TestCrossSiteRequestsAreRejected(t *testing.T) {
	c, client := newShop(t), newHTTPClient(t, nil)
	url := "http://" + startServer(t, c, nil) + "/v1/maps/products/entries/1"
	r := newRequest(t, "DELETE", url, nil)
	r.Header.Set("Origin", "https://evil.example")
	r.Header.Set("Sec-Fetch-Site", "cross-site")
	if status := statusOf(t, client, r); status != 403 {
		t.Errorf("cross-site request: got status %d, want 403", status)
	}
	// An existing entry, a missing one, and a list.
	for _, path := range []string{url, url + "000", strings.TrimSuffix(url, "/1") + "?prefix=1"} {
		r = newRequest(t, "GET", path, nil)
		r.Header.Set("Sec-Fetch-Site", "cross-site")
		if status := statusOf(t, client, r); status != 403 {
			t.Errorf("cross-site GET %s: got status %d, want 403", path, status)
		}
	}
	r = newRequest(t, "GET", url, nil)
	r.Host = "evil.example" // rebound to 127.0.0.1
	if status := statusOf(t, client, r); status != 403 {
		t.Errorf("request with a foreign Host header: got status %d, want 403", status)
	}
	r = newRequest(t, "GET", url, nil)
	r.Header.Set("Origin", "https://evil.example")
	resp, err := client.Do(r)
	check(t, err)
	check(t, resp.Body.Close())
	if allowed := resp.Header.Get("Access-Control-Allow-Origin"); allowed != "" {
		t.Errorf("Access-Control-Allow-Origin = %q, want no such header", allowed)
	}
}

// With DNS rebinding, another site's name resolves to this machine, so the browser treats the API as part
// of that site.
func TestDNSRebindingIsRejected(t *testing.T) {
	file := filepath.Join(t.TempDir(), "tokens")
	writeTokens(t, file, "read:reader-token-001")
	for _, test := range []struct {
		host    string
		status  int
		options []Option
	}{
		{"evil.example", 403, nil}, {"localhost.evil.example", 403, nil}, {"", 403, nil},
		{"localhost", 200, nil}, {"LocalHost:80", 200, nil},
		{"127.0.0.1:6801", 200, nil}, {"[::1]:6801", 200, nil}, {"10.0.0.7", 200, nil},
		{"evil.example:6801", 403, []Option{WithHosts("ops.example.org")}},
		{"ops.example.org", 200, []Option{WithHosts("ops.example.org", "other")}},
		{"OPS.example.org:443", 200, []Option{WithHosts("ops.example.org")}},
		{"evil.example", 401, []Option{WithTokenFile(file)}}, // a page does not know the token
	} {
		s := httptest.NewServer(Handler(newShop(t), append(test.options, WithoutAuth())...))
		conn, err := net.Dial("tcp", s.Listener.Addr().String())
		check(t, err)
		_, err = io.WriteString(conn, "GET /v1/status HTTP/1.1\r\nHost: "+test.host+"\r\n\r\n")
		check(t, err)
		resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
		check(t, err)
		if resp.StatusCode != test.status {
			t.Errorf("host %q, %d options: status %d, want %d", test.host, len(test.options), resp.StatusCode,
				test.status)
		}
		check(t, errors.Join(resp.Body.Close(), conn.Close()))
		s.Close()
	}
}

func TestClientCertificatesReplaceTokens(t *testing.T) {
	ca := testca.New("ca")
	server, person := ca.Config("localhost", "127.0.0.1"), ca.Config("ada")
	server.ClientAuth, server.ClientCAs = tls.RequireAndVerifyClientCert, server.RootCAs
	person.ServerName = "localhost"
	c := newShop(t)
	addr := startServer(t, c, server)
	if status := statusOf(t, newHTTPClient(t, person), newRequest(t, "DELETE",
		"https://"+addr+"/v1/maps/products/entries/1", nil)); status != 204 {
		t.Errorf("request with a valid certificate: got status %d, want 204", status)
	}
	events, _, _ := manage.Of(c).Events(0)
	if by := events[len(events)-1].Details["actor"]; !strings.HasPrefix(by, "ada") {
		t.Errorf("audit event has actor %q, want ada", by)
	}
	anonymousConfig := &tls.Config{RootCAs: person.RootCAs, ServerName: "localhost"}
	r := newRequest(t, "GET", "https://"+addr+"/v1/status", nil)
	if resp, err := newHTTPClient(t, anonymousConfig).Do(r); err == nil {
		t.Errorf("request without a certificate: got status %d, want a TLS error", resp.StatusCode)
	}
}

// A callback that reloads the server's certificate easily omits the rest of the configuration.
func TestGetConfigForClientKeepsAuthentication(t *testing.T) {
	ca := testca.New("ca")
	server := ca.Config("127.0.0.1")
	server.ClientAuth, server.ClientCAs = tls.RequireAndVerifyClientCert, server.RootCAs
	server.GetConfigForClient = func(*tls.ClientHelloInfo) (*tls.Config, error) {
		acceptAll := func(tls.ConnectionState) error { return nil }
		return &tls.Config{Certificates: server.Certificates, VerifyConnection: acceptAll}, nil
	}
	server.VerifyConnection = func(s tls.ConnectionState) error { return s.PeerCertificates[0].VerifyHostname("staff") }
	server.VerifyPeerCertificate = func(_ [][]byte, chains [][]*x509.Certificate) error {
		return chains[0][0].VerifyHostname("ops")
	}
	url := "https://" + startServer(t, newShop(t), server) + "/v1/status"
	for name, test := range map[string]struct {
		config   *tls.Config
		admitted bool
	}{
		"operator":                          {ca.Config("staff", "ops"), true},
		"no certificate":                    {&tls.Config{RootCAs: server.RootCAs}, false},
		"rejected by VerifyConnection":      {ca.Config("ops"), false},
		"rejected by VerifyPeerCertificate": {ca.Config("staff"), false},
	} {
		resp, err := newHTTPClient(t, test.config).Do(newRequest(t, "GET", url, nil))
		if err == nil {
			check(t, resp.Body.Close())
		}
		if admitted := err == nil; admitted != test.admitted {
			t.Errorf("%s: admitted = %t, want %t; error %v", name, admitted, test.admitted, err)
		}
	}
}

func TestClientAuthModesAreCombined(t *testing.T) {
	requires := &tls.Config{ClientAuth: tls.RequireAnyClientCert}
	verifies := &tls.Config{ClientAuth: tls.VerifyClientCertIfGiven}
	if got := inheritClientAuth(verifies, requires).ClientAuth; got != tls.RequireAndVerifyClientCert {
		t.Errorf("ClientAuth = %v, want RequireAndVerifyClientCert", got)
	}
}

func TestEventsArriveAsStream(t *testing.T) {
	c := newShop(t)
	r := newRequest(t, "GET", "http://"+startServer(t, c, nil)+"/v1/events", nil)
	r.Header.Set("Accept", eventStream)
	resp, err := newHTTPClient(t, nil).Do(r)
	check(t, err)
	defer resp.Body.Close()
	lines := bufio.NewScanner(resp.Body)
	for i := range 3 {
		manage.Of(c).AddEvent(0, "deployment", fmt.Sprint("release ", i), nil)
		for lines.Scan() && !strings.Contains(lines.Text(), fmt.Sprint("release ", i)) {
		}
	}
	check(t, lines.Err())
}

// If the application's server cannot drain, the application may exit without Close.
func TestEventStreamEndsAtShutdown(t *testing.T) {
	server := httptest.NewServer(Handler(newShop(t), WithoutAuth()))
	defer server.Close()
	r := newRequest(t, "GET", server.URL+"/v1/events", nil)
	r.Header.Set("Accept", eventStream)
	resp, err := server.Client().Do(r)
	check(t, err)
	defer resp.Body.Close()
	drain, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	check(t, server.Config.Shutdown(drain))
}

// heapMiB returns the heap in use after a collection.
func heapMiB() int {
	var m runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&m)
	return int(m.HeapInuse >> 20)
}

// maxGrowth is the memory in MiB that hostile clients may consume, including their own allocations in this
// process.
const maxGrowth = 32

func TestHostileRequests(t *testing.T) {
	testtier.Standard(t)
	cache := newShop(t)
	addr := startServer(t, cache, nil)
	before := heapMiB()
	conns := make([]net.Conn, 0, 1000)
	defer func() {
		for _, c := range conns {
			_ = c.Close()
		}
	}()
	dial := func(text string) net.Conn {
		c, err := net.Dial("tcp", addr)
		check(t, err)
		conns = append(conns, c)
		_, _ = io.WriteString(c, text) // the server may have closed the connection
		return c
	}
	alive := func(what string) {
		t.Helper()
		start := time.Now()
		if status := statusOf(t, newHTTPClient(t, nil), newRequest(t, "GET", "http://"+addr+"/v1/status",
			nil)); status != 200 {
			t.Errorf("with %s: got status %d, want 200", what, status)
		}
		if took := time.Since(start); took > 5*time.Second {
			t.Errorf("with %s: request took %v, want at most 5s", what, took)
		}
		if grown := heapMiB() - before; grown > maxGrowth {
			t.Errorf("with %s: heap grew by %d MiB, want at most %d", what, grown, maxGrowth)
		}
	}
	for i := range 1000 {
		dial([]string{"", "GET /v1/st", "GET /livez HTTP/1.1\r\nHost: localhost\r\n\r\n"}[i%3])
	}
	alive("1,000 idle connections")

	large := "GET / HTTP/1.1\r\nHost: localhost\r\nX: " + strings.Repeat("x", 20<<10) + "\r\n\r\n"
	resp, err := http.ReadResponse(bufio.NewReader(dial(large)), nil)
	check(t, err)
	if resp.StatusCode != http.StatusRequestHeaderFieldsTooLarge {
		t.Errorf("20 KiB of headers: got status %d, want 431", resp.StatusCode)
	}

	body := io.LimitReader(endlessReader{}, 1<<30)
	resp, err = newHTTPClient(t, nil).Do(newRequest(t, "PUT", "http://"+addr+"/v1/maps/products/entries/1", body))
	if err == nil { // otherwise the server closed the connection before the response was read
		resp.Body.Close()
		if resp.StatusCode != http.StatusRequestEntityTooLarge {
			t.Errorf("1 GiB body: got status %d, want 413", resp.StatusCode)
		}
	}
	alive("a body of 1 GiB")
}

type endlessReader struct{}

func (endlessReader) Read(b []byte) (int, error) {
	return copy(b, bytes.Repeat([]byte("1"), len(b))), nil
}

// Clients request the largest responses, and never read them.
func TestSlowReadersAreDisconnected(t *testing.T) {
	testtier.Long(t)
	c, err := imdgo.New(imdgo.WithMemoryBytes(64 << 20))
	check(t, err)
	t.Cleanup(func() { check(t, c.Close()) })
	m := cacheMap(t, c, "large")
	for i := range 8 {
		check(t, m.Set(t.Context(), fmt.Sprint(i), strings.Repeat("x", 1<<20)))
	}
	addr, before := startServer(t, c, nil), heapMiB()
	var conns []net.Conn
	for range 100 {
		conn, err := net.Dial("tcp", addr)
		check(t, err)
		defer conn.Close()
		check(t, conn.(*net.TCPConn).SetReadBuffer(4096))
		_, err = io.WriteString(conn, "GET /v1/maps/large/entries?values=1 HTTP/1.1\r\nHost: localhost\r\n\r\n")
		check(t, err)
		conns = append(conns, conn)
	}
	time.Sleep(2 * time.Second)
	if grown := heapMiB() - before; grown > maxGrowth {
		t.Errorf("with 100 slow readers: heap grew by %d MiB, want at most %d", grown, maxGrowth)
	}
	imdgotest.Eventually(t, 30*time.Second, func() error {
		if status := statusOf(t, newHTTPClient(t, nil), newRequest(t, "GET",
			"http://"+addr+"/v1/maps/large/entries?values=1&limit=1", nil)); status != 200 {
			return fmt.Errorf("well-behaved reader: got status %d, want 200", status)
		}
		return nil
	})
	_ = conns
}
