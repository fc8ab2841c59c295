package admin

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/internal/manage/openapi"
	"github.com/inelpandzic/imdgo/monitor"
)

// defaultMap denotes the default map, whose name is empty, in a path.
const defaultMap = "~default"

// mapName decodes the map name in the request's path. In the path, a name that starts with ~ is written
// with ~~. Alternatively, the path holds ~64- followed by the base64 encoding of the name (which may be
// escaped by openapi.Escape), because proxies do not rewrite that form.
func mapName(r *request) string {
	name := r.PathValue("map")
	if name == defaultMap {
		return ""
	}
	if encoded, ok := strings.CutPrefix(name, "~64-"); ok {
		if escaped, err := fromBase64(encoded); err == nil {
			return openapi.Unescape(escaped)
		}
	}
	if strings.HasPrefix(name, "~~") {
		return name[1:]
	}
	return name
}

// mapOptions is the body of a PATCH request. A nil field is left unchanged, and 0 means no limit.
type mapOptions struct {
	TTL        *int64  `json:"ttl_ms"`
	MaxEntries *int64  `json:"max_entries"`
	MaxBytes   *int64  `json:"max_bytes"`
	Policy     *string `json:"policy"`
}

func (h *handler) maps(w http.ResponseWriter, _ *request) error {
	all := []openapi.Map{}
	for _, m := range h.cluster.Maps() {
		all = append(all, openapi.Map{
			Name:          m.Name,
			NameEscaped:   escapedOrEmpty(m.Name),
			KeyType:       m.Keys,
			ValueEncoding: m.Values,
			Partitioned:   m.Partitioned,
			Entries:       m.Entries,
			Bytes:         m.Bytes,
			TTL:           m.TTL.Milliseconds(),
			MaxIdle:       m.MaxIdle.Milliseconds(),
			RefreshAfter:  m.RefreshAfter.Milliseconds(),
			MaxEntries:    int64(m.MaxEntries),
			MaxBytes:      m.MaxBytes,
			Policy:        m.Policy,
			Overridden:    overriddenOptions(m),
			Hits:          m.Hits,
			Misses:        m.Misses,
			Evictions:     m.Evictions,
			Expirations:   m.Expirations,
		})
	}
	return writeJSON(w, map[string]any{"maps": all})
}

// overriddenOptions returns the JSON names of the options that an operator has overridden.
func overriddenOptions(m monitor.Map) (names []string) {
	add := func(name string, isOverridden bool) {
		if isOverridden {
			names = append(names, name)
		}
	}
	add("ttl_ms", m.Overridden.TTL)
	add("max_entries", m.Overridden.MaxEntries)
	add("max_bytes", m.Overridden.MaxBytes)
	add("policy", m.Overridden.Policy)
	return names
}

// removeOverrides discards an operator's overrides, so that the map again uses the options that the program
// passed when it opened the map.
func (h *handler) removeOverrides(_ http.ResponseWriter, r *request) error {
	err := h.override(r)
	return h.audit(r, err, "map_configured", "operator removed map overrides",
		map[string]string{"map": mapName(r), "overrides": "removed"})
}

// configure overrides the map options that are present in the request body.
func (h *handler) configure(_ http.ResponseWriter, r *request) error {
	var o mapOptions
	if err := readJSON(r, &o); err != nil {
		return err
	}
	var opts []imdgo.MapOption
	details := map[string]string{"map": mapName(r)}
	limit := func(name string, n *int64, unlimited int64, option func(int64) imdgo.MapOption) error {
		if n == nil {
			return nil
		}
		if *n < 0 || *n > unlimited {
			return invalid("invalid %s %d: must be between 0 (no limit) and %d", name, *n, unlimited)
		}
		details[name] = fmt.Sprint(*n)
		if *n == 0 {
			*n = unlimited
		}
		opts = append(opts, option(*n))
		return nil
	}
	if o.TTL != nil {
		if *o.TTL < 0 || *o.TTL > maxTTL {
			return invalid("invalid ttl_ms %d: must be between 0 (no expiry) and %d", *o.TTL, maxTTL)
		}
		details["ttl_ms"] = fmt.Sprint(*o.TTL)
		opts = append(opts, imdgo.TTL(time.Duration(*o.TTL)*time.Millisecond))
	}
	maxEntries := func(n int64) imdgo.MapOption { return imdgo.MaxEntries(n) }
	maxBytes := func(n int64) imdgo.MapOption { return imdgo.MaxBytes(n) }
	entriesErr := limit("max_entries", o.MaxEntries, math.MaxInt, maxEntries)
	bytesErr := limit("max_bytes", o.MaxBytes, math.MaxInt64, maxBytes)
	if err := errors.Join(entriesErr, bytesErr); err != nil {
		return err
	}
	if o.Policy != nil {
		var p imdgo.EvictionPolicy
		if err := p.UnmarshalText([]byte(*o.Policy)); err != nil {
			return err
		}
		details["policy"] = *o.Policy
		opts = append(opts, p)
	}
	if len(opts) == 0 {
		return invalid("no option to change: specify at least one of ttl_ms, max_entries, max_bytes and policy")
	}
	err := h.override(r, opts...)
	return h.audit(r, err, "map_configured", "operator changed map options", details)
}

// override calls [imdgo.Cluster.Configure] for the request's map. Unless that rejects its arguments, the change
// may have been applied despite an error.
func (h *handler) override(r *request, opts ...imdgo.MapOption) error {
	err := h.cluster.Configure(r.Context(), mapName(r), opts...)
	if err == nil || errors.Is(err, imdgo.ErrInvalid) || errors.Is(err, imdgo.ErrNotFound) {
		return err
	}
	p := toProblem(err, true)
	p.Applied = "unknown"
	return p
}

// confirmHeader confirms a destructive request by naming its target: a map or a member.
const confirmHeader = "X-Imdgo-Confirm"

func (h *handler) clear(_ http.ResponseWriter, r *request) error {
	confirmed := r.Header.Get(confirmHeader)
	name := r.PathValue("map")
	// Browsers must percent-encode some names to send them in a header.
	unescaped, err := url.PathUnescape(confirmed)
	isConfirmed := confirmed == name || (err == nil && unescaped == name)
	if !isConfirmed {
		return problem{
			Status: http.StatusBadRequest,
			Type:   "imdgo:confirmation-required",
			Detail: fmt.Sprintf("to remove all entries, send the header %s: %s", confirmHeader, r.PathValue("map")),
		}
	}
	m, err := h.manager.Map(mapName(r))
	if err == nil {
		err = m.Clear(r.Context())
	}
	return h.audit(r, err, "map_cleared", "operator cleared map",
		map[string]string{"map": mapName(r)})
}

// readJSON decodes the request body, and rejects unknown fields.
func readJSON(r *request, v any) error {
	d := json.NewDecoder(r.Body)
	d.DisallowUnknownFields()
	err := d.Decode(v)
	if err == nil && d.More() {
		err = errors.New("it contains more than one JSON value")
	}
	var tooLarge *http.MaxBytesError
	switch {
	case errors.As(err, &tooLarge):
		return err
	case errors.Is(err, io.EOF):
		return invalid("request body is empty")
	case err != nil:
		return invalid("request body is not valid: %v", err)
	}
	return nil
}
