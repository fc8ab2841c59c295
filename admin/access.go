package admin

import (
	"cmp"
	"crypto/sha256"
	"crypto/subtle"
	"crypto/x509"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/inelpandzic/imdgo/internal/manage"
)

const (
	// tokenPollInterval is how often the token file is checked for changes.
	tokenPollInterval = time.Second
	// maxFailures is how many invalid tokens one address may send per second. Security does not depend on that; see
	// minTokenLength.
	maxFailures = 10
	// maxClients is the maximum number of client addresses for which invalid tokens are counted.
	maxClients = 1000
)

var roleNames = []string{scraper: "metrics", reader: "read", writer: "write", administrator: "admin"}

// authorize returns the client's identity and role, or an error if it lacks the required role.
func (h *handler) authorize(r *http.Request, required role) (actor string, granted role, err error) {
	host, _, _ := net.SplitHostPort(r.RemoteAddr)
	usesCertificate := h.verifiesClients && r.Header.Get("Authorization") == "" && hasCertificate(r)
	if h.tokens == nil || usesCertificate {
		if hasCertificate(r) {
			return certificateName(r.TLS.VerifiedChains[0][0]) + " at " + host, administrator, nil
		}
		return host, administrator, nil
	}
	granted, err = h.tokens.check(r, host)
	switch {
	case err != nil:
		return "", anonymous, err
	case granted < required:
		return "", anonymous, problem{
			Status: http.StatusForbidden,
			Type:   "imdgo:forbidden",
			Detail: fmt.Sprintf("token has the %s role, but this request requires %s", roleNames[granted],
				roleNames[required]),
		}
	}
	return roleNames[granted] + " at " + host, granted, nil
}

// certificateName returns the client name in a certificate.
func certificateName(c *x509.Certificate) string {
	names := slices.Concat([]string{c.Subject.CommonName}, c.EmailAddresses, c.DNSNames, []string{"unnamed client"})
	return cmp.Or(names...)
}

func hasCertificate(r *http.Request) bool { return r.TLS != nil && len(r.TLS.VerifiedChains) > 0 }

// tokenFile authenticates requests against a file of tokens, which it reloads when the file changes.
type tokenFile struct {
	path    string
	manager *manage.Manager // for logging

	mu          sync.Mutex // guards the fields below
	lastPoll    time.Time
	fileInfo    os.FileInfo
	tokens      []token
	err         error
	failures    map[string]int // invalid tokens per client address since windowStart
	windowStart time.Time
}

type token struct {
	hash [sha256.Size]byte
	role role
}

// check returns the role of the request's token.
func (t *tokenFile) check(r *http.Request, host string) (role, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.load()
	if t.err != nil {
		return 0, problem{
			Status: http.StatusServiceUnavailable,
			Type:   "imdgo:token-file-unreadable",
			Detail: "failed to read the token file; see the server log for details",
			retry:  true,
		}
	}
	given := bearerToken(r)
	hash := sha256.Sum256([]byte(given))
	granted := role(0)
	for _, known := range t.tokens {
		if subtle.ConstantTimeCompare(hash[:], known.hash[:]) == 1 {
			granted = max(granted, known.role)
		}
	}
	if granted != 0 {
		return granted, nil
	}
	if given != "" { // a request without a token is not a guess
		failures := t.countFailure(host)
		if failures > maxFailures {
			return 0, problem{Status: http.StatusTooManyRequests, Type: "imdgo:unauthorized",
				Detail: "too many invalid tokens from this address: retry in a second", retry: true}
		}
	}
	return 0, problem{
		Status: http.StatusUnauthorized,
		Type:   "imdgo:unauthorized",
		Detail: "missing or invalid token: send Authorization: Bearer <token>; for the imdgo command, set " +
			"IMDGO_TOKEN_FILE",
	}
}

// bearerToken returns the token of a request. The scheme may have any letter case, or be missing.
func bearerToken(r *http.Request) string {
	header := r.Header.Get("Authorization")
	scheme, rest, _ := strings.Cut(header, " ")
	if !strings.EqualFold(scheme, "Bearer") {
		return header
	}
	return strings.TrimLeft(rest, " ")
}

// countFailure records an invalid token, and returns the host's count in the current one-second window. The
// caller holds mu.
func (t *tokenFile) countFailure(host string) int {
	if t.failures == nil || time.Since(t.windowStart) > time.Second {
		t.windowStart = time.Now()
		t.failures = make(map[string]int)
	}
	if _, known := t.failures[host]; known || len(t.failures) < maxClients {
		t.failures[host]++
	}
	return t.failures[host]
}

// load reloads the file if it has changed. The caller holds mu.
func (t *tokenFile) load() {
	if time.Since(t.lastPoll) < tokenPollInterval {
		return
	}
	t.lastPoll = time.Now()
	file, err := os.Stat(t.path)
	isLoaded := t.fileInfo != nil && t.err == nil
	if err == nil && isLoaded && isUnchanged(t.fileInfo, file) {
		return
	}
	var tokens []token
	if err == nil {
		tokens, err = readTokens(t.path)
	}
	if err != nil && (t.err == nil || t.err.Error() != err.Error()) {
		t.manager.AddEvent(slog.LevelError, "token_file_unreadable",
			"failed to read token file; rejecting management API requests",
			map[string]string{"path": t.path, "error": err.Error()})
	}
	t.fileInfo = file
	t.tokens = tokens
	t.err = err
}

func isUnchanged(before, after os.FileInfo) bool {
	return os.SameFile(before, after) && before.ModTime().Equal(after.ModTime()) && before.Size() == after.Size()
}
