package admin

import (
	"fmt"
	"net/http"
	"strings"

	"github.com/inelpandzic/imdgo/internal/manage/openapi"
)

// deleteTag invalidates the tag in the path.
func (h *handler) deleteTag(w http.ResponseWriter, r *request) error {
	_, err := h.invalidateTags(w, r, []string{r.PathValue("tag")})
	return err
}

// postTags invalidates the tags listed in the request body. Unlike a path, the body is not rewritten by
// proxies.
func (h *handler) postTags(w http.ResponseWriter, r *request) error {
	var body openapi.TagsRequest
	if err := readJSON(r, &body); err != nil {
		return err
	}
	tags := body.Tags
	for _, encoded := range body.TagsBase64 {
		tag, err := fromBase64(encoded)
		if err != nil {
			return err
		}
		tags = append(tags, tag)
	}
	if len(tags) == 0 {
		return invalid("tags and tags_base64 are both empty")
	}
	applied, err := h.invalidateTags(w, r, tags)
	if !applied {
		return err
	}
	return writeJSON(w, openapi.Outcome{Applied: "yes"})
}

// invalidateTags invalidates tags and audits the request. If the invalidation is still pending, it responds
// with status 202.
func (h *handler) invalidateTags(w http.ResponseWriter, r *request, tags []string) (applied bool, err error) {
	if hasCondition(r) {
		return false, invalid("invalidating tags does not support If-Match or If-None-Match")
	}
	applied, err = h.manager.InvalidateTags(r.Context(), tags)
	escaped := make([]string, len(tags))
	for i, tag := range tags {
		escaped[i] = openapi.Escape(tag)
	}
	details := map[string]string{"tags": fmt.Sprintf("%.500s", strings.Join(escaped, ", "))}
	if !applied {
		details["outcome"] = "pending"
	}
	if err := h.audit(r, err, "tags_invalidated", "invalidated tags", details); err != nil {
		return false, err
	}
	if applied {
		return true, nil
	}
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(http.StatusAccepted)
	return false, writeJSON(w, openapi.Outcome{Applied: "pending"})
}
