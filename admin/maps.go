package admin

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"

	"golang.org/x/text/encoding"
	"golang.org/x/text/transform"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/manage/openapi"
	"github.com/inelpandzic/imdgo/internal/textfile"
)

// defaultMap denotes the default map, whose name is empty, in a path.
const defaultMap = "~default"

// maxMapSegment is the length of the longest map name that an error repeats in full.
const maxMapSegment = command.MaxName + len("~")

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

func (h *handler) maps(w http.ResponseWriter, _ *request) error {
	all := []openapi.Map{}
	for _, m := range h.cluster.Maps() {
		all = append(all, openapi.Map{
			Name:          m.Name,
			NameEscaped:   escapedOrEmpty(m.Name),
			KeyType:       m.Keys,
			ValueEncoding: m.Values,
			Partitioned:   m.Partitioned,
			Invalidation:  m.Invalidation,
			Entries:       m.Entries,
			Bytes:         m.Bytes,
			TTL:           m.TTL.Milliseconds(),
			MaxIdle:       m.MaxIdle.Milliseconds(),
			RefreshAfter:  m.RefreshAfter.Milliseconds(),
			MaxEntries:    int64(m.MaxEntries),
			MaxBytes:      m.MaxBytes,
			Policy:        m.Policy,
			Hits:          m.Hits,
			Misses:        m.Misses,
			Evictions:     m.Evictions,
			Expirations:   m.Expirations,
		})
	}
	return writeJSON(w, map[string]any{"maps": all})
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
			Detail: fmt.Sprintf("to remove all entries, send the header %s: %.*s", confirmHeader, maxMapSegment, name),
		}
	}
	m, err := h.openMap(r)
	if err == nil {
		err = m.Clear(r.Context())
	}
	return h.audit(r, err, "map_cleared", "operator cleared map",
		map[string]string{"map": mapName(r)})
}

// readJSON decodes the request body, which may come from a file. It rejects unknown fields, and invalid UTF-8, which
// encoding/json would replace, and so name another key or tag.
func readJSON(r *request, v any) error {
	d := json.NewDecoder(transform.NewReader(textfile.NewReader(r.Body), encoding.UTF8Validator))
	d.DisallowUnknownFields()
	err := d.Decode(v)
	if err == nil {
		err = expectEnd(d)
	}
	var tooLarge *http.MaxBytesError
	switch {
	case errors.As(err, &tooLarge):
		return err
	case errors.Is(err, io.EOF):
		return invalid("request body is empty")
	case err != nil:
		return invalid("request body is not valid: %.120v", err)
	}
	return nil
}

// expectEnd reads the rest of d's input, which must be white space.
func expectEnd(d *json.Decoder) error {
	_, err := d.Token()
	switch {
	case err == nil:
		return errors.New("it contains more than one JSON value")
	case errors.Is(err, io.EOF):
		return nil
	}
	return err
}
