package admin

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"math"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/inelpandzic/imdgo/internal/manage"
)

// This file serves the endpoints that take the key in the URL. Each converts its request to a [call].

const (
	defaultLimit = 100
	// maxTTL is the longest TTL, in milliseconds.
	maxTTL = math.MaxInt64 / int64(time.Millisecond)
	// ttlHeader carries an entry's remaining TTL in milliseconds.
	ttlHeader = "X-Imdgo-Ttl-Ms"
	// ageHeader carries an entry's age in milliseconds, and tagCountHeader its number of tags.
	ageHeader      = "X-Imdgo-Age-Ms"
	tagCountHeader = "X-Imdgo-Tag-Count"
	// warningHeader says why the program may not see the entry that was set.
	warningHeader = "X-Imdgo-Warning"
	// emptyKey denotes the empty key when key_encoding is base64.
	emptyKey = "~"
)

// newCall returns the call for a key from the path or the query.
func (h *handler) newCall(r *request, key string) (*call, error) {
	c := &call{handler: h, r: r}
	switch encoding := r.query.Get("key_encoding"); {
	case encoding == "" || encoding == "text":
		c.Key = &key
	case encoding != "base64":
		return nil, invalid("invalid key_encoding %.40q: must be text or base64", encoding)
	case key == emptyKey:
		c.Key = new(string)
	default:
		c.KeyBase64 = &key
	}
	if r.isWrite {
		if err := c.readCondition(); err != nil {
			return nil, err
		}
	}
	return c, c.resolve()
}

func hasCondition(r *request) bool {
	return r.Header.Values("If-Match") != nil || r.Header.Values("If-None-Match") != nil
}

// readCondition parses If-Match and If-None-Match. An empty header may come from an unset shell variable,
// so it is rejected instead of making the write unconditional.
func (c *call) readCondition() error {
	if noneMatch := c.r.Header.Values("If-None-Match"); noneMatch != nil {
		c.IfAbsent = true
		if noneMatch[0] != "*" {
			return invalid("invalid If-None-Match %.40q: only * is supported", noneMatch[0])
		}
	}
	if match := c.r.Header.Values("If-Match"); match != nil {
		version, _ := strconv.ParseUint(strings.Trim(match[0], `W/"`), 10, 64)
		c.IfVersion = &version
		if !matchesETag(match[0], version) {
			return invalid("invalid If-Match %.40q: must be a quoted version, as in an entry's ETag", match[0])
		}
	}
	return nil
}

func etag(v uint64) string { return `"` + strconv.FormatUint(v, 10) + `"` }

// matchesETag reports whether tag is the ETag of version. It accepts a weak ETag, because a proxy weakens
// the ETag of a response that it compresses.
func matchesETag(tag string, version uint64) bool {
	return strings.TrimPrefix(tag, "W/") == etag(version)
}

func (h *handler) listEntries(w http.ResponseWriter, r *request) error {
	c, err := h.newCall(r, r.query.Get("prefix"))
	limit, limitErr := intParam(r, "limit", defaultLimit, 1, manage.MaxScan)
	values, valuesErr := intParam(r, "values", 0, 0, 1)
	if err := cmp.Or(err, limitErr, valuesErr); err != nil {
		return err
	}
	c.Cursor = r.query.Get("cursor")
	c.Limit = int(limit)
	c.Format = "none"
	if values == 1 {
		c.Format = "json"
	}
	page, err := c.list()
	if err != nil {
		return err
	}
	return writeJSON(w, page)
}

func (h *handler) getEntry(w http.ResponseWriter, r *request) error {
	c, err := h.newCall(r, r.PathValue("key"))
	if err != nil {
		return err
	}
	consistency := cmp.Or(r.query.Get("consistency"), "eventual")
	c.Linearizable = consistency == "linearizable"
	if !c.Linearizable && consistency != "eventual" {
		return invalid("invalid consistency %.40q: must be eventual or linearizable", consistency)
	}
	if h.hideValues && r.Method == http.MethodHead {
		c.Format = "none"
	} else if r.Header.Get("Accept") == "application/octet-stream" {
		c.Format = "stored"
	}
	e, err := c.get()
	if err != nil {
		return err
	}
	header := w.Header()
	header.Set("ETag", etag(e.Version))
	header.Set(ageHeader, strconv.FormatInt(*e.Age, 10))
	header.Set(tagCountHeader, strconv.Itoa(*e.TagCount))
	if e.TTL != nil {
		header.Set(ttlHeader, strconv.FormatInt(*e.TTL, 10))
	}
	if matchesETag(r.Header.Get("If-None-Match"), e.Version) {
		w.WriteHeader(http.StatusNotModified)
		return nil
	}
	body := []byte(e.Value)
	contentType := "application/json"
	if e.Stored != nil {
		body = e.Stored
		contentType = "application/octet-stream"
	}
	header.Set("Content-Type", contentType)
	if body != nil {
		header.Set("Content-Length", strconv.Itoa(len(body)))
	}
	if r.Method == http.MethodHead {
		body = nil
	}
	_, err = w.Write(body)
	return err
}

func (h *handler) setEntry(w http.ResponseWriter, r *request) error {
	c, err := h.newCall(r, r.PathValue("key"))
	ttl, ttlErr := intParam(r, "ttl_ms", 0, 0, maxTTL)
	if err := cmp.Or(err, ttlErr); err != nil {
		return err
	}
	if r.query.Has("ttl_ms") {
		c.TTL = &ttl
	}
	c.Value, err = io.ReadAll(r.Body)
	if err != nil {
		return err
	}
	out, err := c.set()
	if out.Version != 0 {
		w.Header().Set("ETag", etag(out.Version))
	}
	if err == nil && out.Warning != "" {
		w.Header().Set(warningHeader, out.Warning)
	}
	return err
}

func (h *handler) deleteEntry(_ http.ResponseWriter, r *request) error {
	c, err := h.newCall(r, r.PathValue("key"))
	if err == nil {
		_, err = c.delete()
	}
	return err
}

// expireEntry serves {key}:expire.
func (h *handler) expireEntry(_ http.ResponseWriter, r *request) error {
	key, ok := strings.CutSuffix(r.PathValue("key"), ":expire")
	if !ok {
		return problem{
			Status: http.StatusNotFound,
			Detail: fmt.Sprintf("unknown entry action %.80q: use {key}:expire", key),
		}
	}
	var body struct {
		TTL json.RawMessage `json:"ttl_ms"`
	}
	c, err := h.newCall(r, key)
	bodyErr := readJSON(r, &body)
	if err := cmp.Or(err, bodyErr); err != nil {
		return err
	}
	ttl, _ := strconv.ParseInt(string(body.TTL), 10, 64)
	if string(body.TTL) != "null" && (ttl < 1 || ttl > maxTTL) {
		return invalid("invalid ttl_ms %.40q: must be a number between 1 and %d, or null for no expiry",
			body.TTL, maxTTL)
	}
	c.TTL = &ttl
	_, err = c.expire()
	return err
}

// intParam parses a query parameter in the range [lo, hi]. If the parameter is absent, it returns fallback.
func intParam(r *request, name string, fallback, lo, hi int64) (int64, error) {
	if !r.query.Has(name) {
		return fallback, nil
	}
	n, err := strconv.ParseInt(r.query.Get(name), 10, 64)
	if err != nil || n < lo || n > hi {
		return 0, invalid("invalid %s %.40q: must be a number between %d and %d", name, r.query.Get(name), lo, hi)
	}
	return n, nil
}
