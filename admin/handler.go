package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/internal/guard"
	"github.com/inelpandzic/imdgo/internal/manage"
	"github.com/inelpandzic/imdgo/internal/panics"
)

const (
	// maxValueBody is the maximum size of a value in a request. It is twice the default value limit of 1 MiB, to
	// allow for JSON encoding.
	maxValueBody = 2 << 20
	// bodyCopies is how many copies of a value a request holds in memory: as sent, decoded, and stored.
	bodyCopies = 3
	// maxSmallBody is the maximum size of all other request bodies.
	maxSmallBody = 4 << 10
	// maxInFlightBytes bounds the memory of all large requests and responses in flight.
	maxInFlightBytes = 24 << 20
	// typicalResponseSize is the largest response for which route.weight reserves enough memory. A larger
	// one needs reserveMore.
	typicalResponseSize = 2 << 20
	// maxStreams is the maximum number of concurrent event streams.
	maxStreams = 16
	// callTimeout bounds a request that involves other nodes.
	callTimeout = 10 * time.Second
	// responseTimeout is how long a client may take to read a response, or one part of a stream.
	responseTimeout = 10 * time.Second
	// readTimeout is how long a client may take to send a request body. The server cancels the request at
	// that deadline, so it must exceed callTimeout.
	readTimeout = callTimeout + 5*time.Second
	// discardTimeout is how long the server drains an unread request body after the response.
	discardTimeout = time.Second
)

// An Option configures [Handler], [Serve] or [ServeTLS].
type Option func(*options)

type options struct {
	tokens          *tokenFile // nil without WithTokenFile
	withoutAuth     bool       // without tokens, every caller is an administrator
	readOnly        bool
	hideValues      bool
	verifiesClients bool     // the server verifies client certificates
	hosts           []string // see WithHosts
}

// ReadOnly rejects every request that modifies the cache or the cluster with status 403. It also
// rejects /v1/verify and /v1/state-hash, which read every entry.
func ReadOnly() Option { return func(o *options) { o.readOnly = true } }

// HideValues withholds the values of entries from clients. Keys, sizes, versions and TTLs remain
// visible.
func HideValues() Option { return func(o *options) { o.hideValues = true } }

// WithTokenFile requires clients to send one of the tokens listed in file, in an "Authorization:
// Bearer <token>" header. The probes and the console's static files need no token.
//
// Each line of the file has the form role:token; lines that start with # are comments. A token must
// be at least 15 characters long, such as the output of "openssl rand -hex 16". It must not be a
// placeholder such as ${TOKEN}, start with #, or be quoted, and no comment may follow it on its
// line. The file is UTF-8, or UTF-16 with a byte order mark. The roles are:
//
//   - metrics, which can only read /metrics;
//   - read, which cannot modify anything, but sees all keys, and so the tokens of sessions;
//   - write, which can also modify entries and invalidate tags;
//   - admin, which can also manage maps and members, and hash the replicas.
//
// Changes to the file take effect within a second. While the file is unreadable, malformed, without
// tokens or larger than 64 KiB, every request that needs a token fails with status 503, and the cache
// logs an error that names the file.
func WithTokenFile(file string) Option { return func(o *options) { o.tokens = &tokenFile{path: file} } }

// WithoutAuth makes every caller of a [Handler] an administrator, who can read and modify all entries. Use it only if
// your own authentication wraps the handler. It has no effect beside [WithTokenFile], or on [Serve] and [ServeTLS].
func WithoutAuth() Option { return func(o *options) { o.withoutAuth = true } }

// WithHosts lists the host names, such as "ops.example.org", under which a reverse proxy on the
// same machine exposes the API.
//
// Unless clients authenticate with tokens or certificates, a request that arrives on a loopback
// address is accepted only if its Host header is localhost, an IP address or one of these names.
// This prevents DNS rebinding, in which another website reaches the API under its own name.
//
// If a proxy without TLS rewrites the Host header, the console works only if the proxy's name is
// listed here, including the port unless it is 80.
func WithHosts(names ...string) Option {
	names = slices.Clone(names)
	return func(o *options) { o.hosts = append(o.hosts, names...) }
}

// Handler returns an HTTP handler that serves the management API of c. Without [WithTokenFile] or
// [WithoutAuth], it serves only the probes, and responds to all other endpoints, even /metrics, with
// status 403. Use [http.StripPrefix] to mount it below a path prefix.
//
// The handler rejects API requests that a browser sends on behalf of another website. If it runs
// behind a reverse proxy on the same machine, pass [WithHosts].
func Handler(c *imdgo.Cache, opts ...Option) http.Handler {
	return newHandler(c, opts)
}

// handler serves the management API.
type handler struct {
	options
	cache     *imdgo.Cache
	cluster   *imdgo.Cluster
	manager   *manage.Manager
	mux       *http.ServeMux
	inFlight  *semaphore.Weighted // see maxInFlightBytes
	streams   *semaphore.Weighted
	shutdowns sync.Map // *http.Server → chan struct{}; see shutdownOf
	hash      cachedHash
	startTime time.Time
	requests  requestCounter
}

func newHandler(c *imdgo.Cache, opts []Option) *handler {
	h := &handler{
		cache:     c,
		cluster:   c.Cluster(),
		manager:   manage.Of(c),
		mux:       http.NewServeMux(),
		inFlight:  semaphore.NewWeighted(maxInFlightBytes),
		streams:   semaphore.NewWeighted(maxStreams),
		startTime: manage.Of(c).Now(),
	}
	for _, o := range opts {
		o(&h.options)
	}
	if h.tokens != nil {
		h.tokens.manager = h.manager
	}
	for _, r := range slices.Concat(h.routes(), h.consoleRoutes()) {
		h.mux.Handle(r.pattern, h.serve(r))
	}
	return h
}

// ServeHTTP implements http.Handler.
func (h *handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	defer h.recoverPanic(w)
	control := http.NewResponseController(w)
	_ = control.SetReadDeadline(time.Now().Add(readTimeout)) // not every server supports deadlines
	defer func() { _ = control.SetReadDeadline(time.Now().Add(discardTimeout)) }()
	if r.URL.Path == "" { // http.StripPrefix leaves an empty path if the URL has no trailing slash
		r = r.Clone(r.Context())
		r.URL.Path = "/"
	}
	_, pattern := h.mux.Handler(r)
	if pattern == "" || hasUncleanSegment(r.URL.EscapedPath()) {
		h.notFound(w, r)
		return
	}
	h.mux.ServeHTTP(w, r)
}

// recoverPanic responds to a request whose handler panicked. The cache's state is unaffected, so it keeps
// running.
func (h *handler) recoverPanic(w http.ResponseWriter) {
	p := recover()
	if p == nil {
		return
	}
	if p == http.ErrAbortHandler {
		panic(p)
	}
	err := panics.New(p)
	h.manager.AddEvent(slog.LevelError, "admin_panicked", "management API handler panicked",
		map[string]string{"error": err.Error(), "stack": string(err.Stack)})
	http.Error(w, err.Error(), http.StatusInternalServerError)
}

// hasUncleanSegment reports whether path contains an empty, "." or ".." segment. http.ServeMux would
// redirect the client to the cleaned path, which refers to a different key.
func hasUncleanSegment(path string) bool {
	parts := strings.Split(strings.TrimPrefix(path, "/"), "/")
	for i, part := range parts {
		isEmpty := part == "" && i < len(parts)-1 // a trailing slash is clean
		if isEmpty || part == "." || part == ".." {
			return true
		}
	}
	return false
}

func (h *handler) notFound(w http.ResponseWriter, r *http.Request) {
	if hasUncleanSegment(r.URL.EscapedPath()) {
		writeProblem(w, problem{
			Status: http.StatusNotFound,
			Detail: fmt.Sprintf("path %.80q contains an empty or dot segment: "+
				"percent-encode the slashes in a key, or use key_encoding=base64", r.URL.EscapedPath()),
		})
		return
	}
	var allowed []string
	for _, method := range []string{"GET", "PUT", "POST", "DELETE"} {
		other := r.Clone(r.Context())
		other.Method = method
		if _, pattern := h.mux.Handler(other); pattern != "" {
			allowed = append(allowed, method)
		}
	}
	if len(allowed) > 0 {
		w.Header().Set("Allow", strings.Join(allowed, ", "))
		writeProblem(w, problem{
			Status: http.StatusMethodNotAllowed,
			Detail: fmt.Sprintf("method %.40s is not allowed: use %s", r.Method, strings.Join(allowed, ", ")),
		})
		return
	}
	writeProblem(w, problem{
		Status: http.StatusNotFound,
		Detail: fmt.Sprintf("unknown path %.80q: see /v1/openapi.json", r.URL.Path),
	})
}

// A role is a client's permission level. Each role includes the lower ones.
type role int

const (
	anonymous role = iota
	scraper
	reader
	writer
	administrator
)

// A route is an endpoint. If serve succeeds without writing a response, the status is 204.
type route struct {
	pattern string
	role    role
	serve   func(w http.ResponseWriter, r *request) error
	query   []string // the allowed query parameters
	weight  int64    // the estimated maximum size of a large response, in bytes
	maxBody int64    // in bytes; default maxSmallBody
	isProbe bool
	// timeout bounds the request. The default is callTimeout.
	timeout time.Duration
}

// request is an authorized and validated HTTP request.
type request struct {
	*http.Request
	query url.Values
	actor string // the client's identity, for the audit log
	role  role

	server   *http.Server // nil if unknown
	isWrite  bool         // not implied by the method, because some reads use POST
	reserved int64        // bytes acquired from handler.inFlight
}

// serve returns the HTTP handler for a route.
func (h *handler) serve(rt route) http.Handler {
	return http.HandlerFunc(func(out http.ResponseWriter, in *http.Request) {
		w := &statusWriter{ResponseWriter: out, status: http.StatusOK}
		defer func() { h.requests.add(rt.pattern, w.status) }()
		w.Header().Set("Cache-Control", "no-store")
		w.Header().Set("X-Content-Type-Options", "nosniff")
		timeout := cmp.Or(rt.timeout, callTimeout)
		control := http.NewResponseController(out)
		_ = control.SetWriteDeadline(time.Now().Add(timeout + responseTimeout)) // not every server supports deadlines
		r := &request{Request: in, isWrite: rt.role > reader}
		r.server, _ = guard.Value(in.Context(), http.ServerContextKey).(*http.Server)
		defer func() { h.inFlight.Release(r.reserved) }()
		err := h.check(rt, r)
		if err == nil && rt.timeout > 0 {
			// Clear the read deadline, because the server would cancel a long-running request when it
			// expires.
			_ = control.SetReadDeadline(time.Time{})
		}
		if err == nil {
			bodySize := rt.maxBody
			if in.ContentLength >= 0 {
				bodySize = min(bodySize, in.ContentLength)
			}
			// Reserve memory for the body and the response in one step. Otherwise, concurrent writes could
			// each hold a part of the limit while waiting for the rest.
			err = h.reserve(r, rt.weight+bodyCopies*bodySize)
		}
		if err == nil {
			in.Body = http.MaxBytesReader(out, in.Body, max(rt.maxBody, maxSmallBody))
			ctx, cancel := context.WithTimeout(guard.Context(in.Context()), timeout)
			defer cancel()
			r.Request = in.WithContext(ctx)
			err = rt.serve(w, r)
		}
		switch {
		case w.written:
		case err != nil:
			writeProblem(w, toProblem(err, r.isWrite))
		default:
			w.WriteHeader(http.StatusNoContent)
		}
	})
}

// check authorizes a request and validates its query.
func (h *handler) check(rt route, r *request) (err error) {
	servesOnlyProbes := h.tokens == nil && !h.withoutAuth
	if servesOnlyProbes && !rt.isProbe {
		return problem{
			Status: http.StatusForbidden,
			Type:   "imdgo:forbidden",
			Detail: "this handler serves only the probes: pass WithTokenFile to admin.Handler, or WithoutAuth if " +
				"your own authentication wraps it",
		}
	}
	if rt.role > anonymous {
		if err := h.checkOrigin(r); err != nil {
			return err
		}
		r.actor, r.role, err = h.authorize(r.Request, rt.role)
		if err != nil {
			return err
		}
	}
	if h.readOnly && r.isWrite {
		return problem{Status: http.StatusForbidden, Detail: "this server is read-only"}
	}
	if rt.timeout > 0 && r.ContentLength != 0 {
		return invalid("this endpoint does not accept a request body")
	}
	r.query, err = url.ParseQuery(r.URL.RawQuery)
	if err != nil {
		return invalid("parsing query %.80q: %v", r.URL.RawQuery, err)
	}
	for _, name := range slices.Sorted(maps.Keys(r.query)) {
		if !slices.Contains(rt.query, name) {
			return invalid("unknown parameter %.80q: this endpoint accepts %q", name, rt.query)
		}
		if len(r.query[name]) > 1 {
			return invalid("parameter %q occurs %d times", name, len(r.query[name]))
		}
	}
	return nil
}

// reserveMore reserves additional memory if the response size exceeds typicalResponseSize. That can happen
// because JSON escaping can grow a string sixfold.
func (h *handler) reserveMore(r *request, size int) error {
	return h.reserve(r, min(2*int64(size-typicalResponseSize), maxInFlightBytes/2))
}

// reserve waits up to a second for weight bytes of memory, which the request holds until it finishes.
func (h *handler) reserve(r *request, weight int64) error {
	if weight <= 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(r.Context(), time.Second)
	defer cancel()
	if err := h.inFlight.Acquire(ctx, weight); err != nil {
		return problem{
			Status: http.StatusServiceUnavailable,
			Detail: "too many large requests in flight: retry later",
			retry:  true,
		}
	}
	r.reserved += weight
	return nil
}

// audit records an event for a write that was, or may have been, applied. err is the write's result, and is
// returned unchanged. The event is a warning, because the default logger discards lower levels.
func (h *handler) audit(r *request, err error, name, text string, details map[string]string) error {
	details["actor"] = r.actor
	if err != nil {
		if toProblem(err, true).Applied != "unknown" {
			return err
		}
		details["outcome"] = "unknown"
	}
	h.manager.AddEvent(slog.LevelWarn, name, text, details)
	return err
}

// checkOpen returns an error if the cache is closed.
func (h *handler) checkOpen() error {
	if err := h.cache.Readable(); errors.Is(err, imdgo.ErrClosed) {
		return err
	}
	return nil
}
