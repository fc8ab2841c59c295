package manage

import (
	"context"
	"strings"

	"github.com/inelpandzic/imdgo/forward"
	"github.com/inelpandzic/imdgo/internal/encoding/value"
	"github.com/inelpandzic/imdgo/internal/errs"
)

// The values of an invalidation map stay in their processes, and each member has its own entry to track one. Deleting
// that entry would remove the value from one member only, so a tool removes the tag that all entries of the key share.

const onlyTracks = "the entries of an invalidation map only track the values of its members"

var errTrackingEntry = errs.Invalidf("%s: to remove a value from all, delete the key that your program uses, "+
	"without a condition", onlyTracks)

// IsInvalidation reports whether m is an invalidation map.
func (m *Map) IsInvalidation() bool { return m.kv.Target.Type.IsInvalidation() }

// invalidate removes the values under the application's keys from all members.
func (m *Map) invalidate(ctx context.Context, keys []string) error {
	kind := value.KeyKind(m.kv.Target.Type.KeyKind())
	tags := make([]string, len(keys))
	for i, key := range keys {
		if isTrackingKey(key) {
			return errTrackingEntry
		}
		encoded, err := value.ParseKey(kind, key)
		if err != nil {
			return errs.Invalidf("%w", err)
		}
		tags[i] = m.kv.KeyTag(value.KeyText(kind, encoded))
	}
	return m.kv.Engine.DeleteTags(forward.WaitForLeader(ctx), tags)
}

// isTrackingKey reports whether key has the form that a listing shows: the start of the application's key, "#" and 16
// hexadecimal digits. The application's key cannot be recovered from that.
func isTrackingKey(key string) bool {
	i := strings.LastIndexByte(key, '#')
	id := key[i+1:]
	return i >= 0 && len(id) == 16 && strings.Trim(id, "0123456789abcdef") == ""
}
