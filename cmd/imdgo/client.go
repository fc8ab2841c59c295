package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"os"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/inelpandzic/imdgo/internal/manage/openapi"
	"github.com/inelpandzic/imdgo/internal/transport"
)

// cli runs one command.
type cli struct {
	ctx            context.Context
	stdin          io.Reader
	stdout, stderr printer
	options
	http *http.Client // nil until the first request
}

type options struct {
	addr    string
	mapName string
	json    bool
	prefix  string
	limit   int
	all     bool

	defaultMap bool // clear -default

	entry openapi.EntryRequest // flags that are passed to the member unchanged

	stored, text, nulTerminated, follow, console bool
	frames                                       int
	since                                        time.Duration
}

// defineFlags defines a subcommand's flags.
func (c *cli) defineFlags(f *flag.FlagSet, name string) {
	addr := os.Getenv("IMDGO_ADDR")
	if addr == "" {
		addr = "localhost:6801"
	}
	f.StringVar(&c.addr, "addr", addr, "")
	f.StringVar(&c.mapName, "m", "", "")
	f.BoolVar(&c.json, "json", false, "")
	switch name {
	case "keys":
		f.StringVar(&c.prefix, "prefix", "", "")
		f.IntVar(&c.limit, "limit", 100, "")
		f.BoolVar(&c.all, "all", false, "")
		f.BoolVar(&c.nulTerminated, "0", false, "")
	case "get":
		f.BoolVar(&c.stored, "stored", false, "")
		f.BoolVar(&c.entry.Linearizable, "linearizable", false, "")
	case "set":
		f.BoolVar(&c.text, "text", false, "")
		f.BoolVar(&c.entry.IfAbsent, "if-absent", false, "")
		f.Func("if-version", "", c.parseVersion)
		f.Func("ttl", "", c.parseTTL)
	case "del":
		f.Func("if-version", "", c.parseVersion)
	case "clear":
		f.BoolVar(&c.defaultMap, "default", false, "")
	case "events":
		f.BoolVar(&c.follow, "f", false, "")
		f.IntVar(&c.limit, "n", 1000, "")
		f.DurationVar(&c.since, "since", 0, "")
	case "demo":
		f.BoolVar(&c.console, "console", false, "")
	case "top":
		f.IntVar(&c.frames, "n", 0, "")
	}
}

func (c *cli) parseTTL(s string) error {
	d, _ := time.ParseDuration(s)
	ms := d.Milliseconds()
	c.entry.TTL = &ms
	if ms < 1 && s != "none" {
		return fmt.Errorf("invalid TTL %.40q: use a duration such as 90s or 5m, or none", s)
	}
	return nil
}

// parseVersion parses -if-version. An empty value may come from an unset shell variable, so it is rejected
// instead of making the write unconditional.
func (c *cli) parseVersion(s string) error {
	version, err := strconv.ParseUint(s, 10, 64)
	c.entry.IfVersion = &version
	return errors.Unwrap(err)
}

// problem is an error from the management API, or a failure to reach it.
type problem struct {
	Type, Detail, Applied string
	Status                int `json:"-"`
}

// typeNotFound is the problem type for a missing entry or map. Status 404 alone could mean a wrong address.
const typeNotFound = "imdgo:not-found"

// Error implements error.
func (p *problem) Error() string {
	if p.Applied == "unknown" {
		return p.Detail + " (the change may have been applied: check before you retry)"
	}
	return p.Detail
}

func (p *problem) exitCode() int {
	switch {
	case p.Applied == "unknown":
		return exitUnknownOutcome
	case p.Type == typeNotFound:
		return exitNotFound
	case p.Status == 0, p.Status >= http.StatusBadGateway && p.Status <= http.StatusGatewayTimeout:
		return exitUnreachable
	case p.Status == http.StatusPreconditionFailed:
		return exitVersionMismatch
	case p.Status == http.StatusBadRequest:
		return exitUsage
	}
	return exitFailed
}

// request is a request to the management API.
type request struct {
	method, path string
	header       map[string]string
	body         []byte
	stream       bool // the response is an unbounded stream
	isWrite      bool
	// wantField names a JSON field that the response must contain. It distinguishes a member's response
	// from, say, a proxy's login page. If wantField is empty, the status must be 204.
	wantField string
	// mayBePending is set if the member may acknowledge a change as "pending" instead of "yes".
	mayBePending bool
}

const (
	// readTimeout and writeTimeout bound a read request and a write request. A member gives up after 10 s,
	// and a write waits longer for its response, without which the outcome is unknown.
	readTimeout  = 12 * time.Second
	writeTimeout = 30 * time.Second
	dialTimeout  = 5 * time.Second
	// maxResponse exceeds the JSON size of the largest value.
	maxResponse = 256 << 20
)

// baseURL returns the URL of the management API. The host defaults to localhost, and the port to 6801.
func (c *cli) baseURL() string {
	addr := strings.TrimSuffix(strings.TrimSpace(c.addr), "/")
	if strings.Contains(c.addr, "://") {
		return addr
	}
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		host = strings.Trim(addr, "[]")
		port = "6801"
	}
	scheme := "http://"
	if os.Getenv("IMDGO_CA") != "" || os.Getenv("IMDGO_CERT") != "" {
		scheme = "https://"
	}
	return scheme + net.JoinHostPort(cmp.Or(host, "localhost"), port)
}

// send sends a request. The caller must close the response body.
func (c *cli) send(r request) (*http.Response, error) {
	if c.http == nil {
		client, err := newClient()
		if err != nil {
			return nil, err
		}
		c.http = client
	}
	var connected atomic.Bool
	ctx := httptrace.WithClientTrace(c.ctx, &httptrace.ClientTrace{
		GotConn: func(httptrace.GotConnInfo) { connected.Store(true) },
	})
	out, err := http.NewRequestWithContext(ctx, r.method, c.baseURL()+r.path, bytes.NewReader(r.body))
	if err != nil {
		return nil, usageError{fmt.Errorf("address %.80q: %w", c.addr, cmp.Or(errors.Unwrap(err), err))}
	}
	if r.body != nil {
		out.Header.Set("Content-Type", "application/json")
	}
	for name, value := range r.header {
		out.Header.Set(name, value)
	}
	tokenFile := os.Getenv("IMDGO_TOKEN_FILE")
	if tokenFile != "" {
		token, err := readToken(tokenFile)
		if err != nil {
			return nil, fmt.Errorf("reading IMDGO_TOKEN_FILE: %w", err)
		}
		out.Header.Set("Authorization", "Bearer "+token)
	}
	client := *c.http
	client.Timeout = readTimeout
	if r.isWrite {
		client.Timeout = writeTimeout
	}
	if r.stream {
		client.Timeout = 0
	}
	resp, err := client.Do(out)
	if err != nil {
		return nil, c.unreachableError(r, cmp.Or(errors.Unwrap(err), err), connected.Load())
	}
	if resp.StatusCode < 300 {
		return resp, nil
	}
	defer resp.Body.Close()
	p := &problem{Status: resp.StatusCode}
	err = json.NewDecoder(io.LimitReader(resp.Body, 1<<20)).Decode(p)
	isComplete := p.Detail != "" && (!r.isWrite || p.Applied != "")
	if err != nil || !isComplete {
		return nil, c.proxyError(r, resp)
	}
	if p.Status == http.StatusUnauthorized && tokenFile != "" {
		p.Detail = "invalid token: " + tokenFile + " must contain a token of the server, without its role or quotes"
	}
	return nil, p
}

// proxyError returns the error for a response that came from a proxy or another server instead of a member.
// The outcome of a write is unknown unless the status is 3xx or 4xx, because the proxy may have forwarded
// it.
func (c *cli) proxyError(r request, resp *http.Response) error {
	p := &problem{
		Status: resp.StatusCode,
		Detail: fmt.Sprintf("unexpected response from %s (%s): is it the imdgo management API?",
			c.addr, resp.Status),
	}
	if to, err := resp.Location(); err == nil {
		p.Detail = fmt.Sprintf("%s redirects to %s: if the management API is there, use that as -addr", c.addr,
			strings.TrimSuffix(to.String(), r.path))
	}
	if r.isWrite && (p.Status < 300 || p.Status >= 500) {
		p.Applied = "unknown"
	}
	return p
}

// unreachableError returns the error for a request without a response. If a connection was established, a
// write may have been applied.
func (c *cli) unreachableError(r request, err error, connected bool) error {
	p := &problem{Detail: fmt.Sprintf("no response from %s: %v: is the management API listening there? Set "+
		"-addr or IMDGO_ADDR", c.addr, transport.AnnotateCertValidity(err))}
	if connected && os.IsTimeout(err) {
		p.Detail = c.addr + " accepts connections but does not respond: its process may be hung. Try another " +
			"member with -addr"
	}
	if r.isWrite && connected {
		p.Applied = "unknown"
	}
	return p
}

// newClient returns an HTTP client with the TLS settings from the environment.
func newClient() (*http.Client, error) {
	config, err := readTLSConfig()
	if err != nil {
		return nil, err
	}
	// Following a redirect would turn a write into a GET, or send a value to another server.
	noRedirect := func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	return &http.Client{CheckRedirect: noRedirect, Transport: &http.Transport{
		DialContext:     (&net.Dialer{Timeout: dialTimeout}).DialContext,
		TLSClientConfig: config,
		Proxy:           http.ProxyFromEnvironment,
	}}, nil
}

// do sends a request and decodes the response into result, which may be nil. It fails unless the response
// comes from a member; see wantField.
func (c *cli) do(r request, result any) error {
	resp, err := c.send(r)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if r.wantField == "" && resp.StatusCode == http.StatusNoContent {
		return nil
	}
	b, err := io.ReadAll(io.LimitReader(resp.Body, maxResponse))
	if err != nil {
		return c.unreachableError(r, err, true)
	}
	var fields map[string]json.RawMessage
	if err := json.Unmarshal(b, &fields); err != nil || fields[r.wantField] == nil {
		return c.proxyError(r, resp)
	}
	applied := string(fields[r.wantField])
	acknowledged := applied == `"yes"` || (r.mayBePending && applied == `"pending"`)
	if r.isWrite && !acknowledged {
		return c.proxyError(r, resp)
	}
	if result == nil {
		return nil
	}
	if err := json.Unmarshal(b, result); err != nil {
		return c.proxyError(r, resp)
	}
	return nil
}

func (c *cli) fetch(path, wantField string, result any) error {
	return c.do(request{method: http.MethodGet, path: path, wantField: wantField}, result)
}
