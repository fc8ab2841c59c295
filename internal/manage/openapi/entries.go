package openapi

import "encoding/json"

// EntryRequest is the body of a request that reads, writes or lists entries. All parameters are in the
// body, because proxies may rewrite paths and headers.
type EntryRequest struct {
	// A request sets only one of Key, KeyBase64 and KeyEscaped. When listing entries, the key is an
	// optional prefix.
	Key        *string `json:"key,omitempty"`
	KeyBase64  *string `json:"key_base64,omitempty"`
	KeyEscaped *string `json:"key_escaped,omitempty"` // see Escape

	// Format is the format of the values in the response: json, stored or none.
	Format       string `json:"format,omitempty"`
	Linearizable bool   `json:"linearizable,omitempty"`
	// Search applies if this map lacks the key. It requests the names of other maps that contain it.
	Search bool   `json:"search,omitempty"`
	Cursor string `json:"cursor,omitempty"`
	Limit  int    `json:"limit,omitempty"`

	// A write sets Value or Input. A map of strings or bytes stores Input unchanged. Other maps parse it as
	// JSON, and fall back to a string and then to bytes.
	Value     json.RawMessage `json:"value,omitempty"`
	Input     []byte          `json:"input,omitzero"`
	TTL       *int64          `json:"ttl_ms,omitempty"` // 0: no expiry
	IfAbsent  bool            `json:"if_absent,omitempty"`
	IfVersion *uint64         `json:"if_version,omitempty,string"`
}

// Entry is an entry of a map.
type Entry struct {
	Key        string `json:"key"`
	KeyBase64  string `json:"key_base64,omitempty"`  // set if the key is not valid UTF-8
	KeyEscaped string `json:"key_escaped,omitempty"` // set if Escape changes the key
	Version    uint64 `json:"version,string"`
	TTL        *int64 `json:"ttl_ms"`        // null: no expiry
	Size       int    `json:"size"`          // size of the stored value, in bytes
	Raw        bool   `json:"raw,omitempty"` // the map's values are strings or bytes
	Stored     []byte `json:"stored,omitzero"`

	// A member with an earlier version of imdgo omits these.
	Age      *int64 `json:"age_ms,omitempty"`
	TagCount *int   `json:"tag_count,omitempty"`

	// Only get sets one of these: that this member can replace the value, or why it cannot.
	Editable    bool   `json:"editable,omitempty"`
	EditBlocker string `json:"edit_blocker,omitempty"`
	// Text is set by get if the bytes in Value are the text of a type such as slog.Level. A write takes that text.
	Text bool `json:"text,omitempty"`

	// Value must stay last. The console extracts it as text, because JavaScript would round large numbers.
	Value json.RawMessage `json:"value,omitempty"`
}

// Page is one page of a map's entries.
type Page struct {
	Entries []Entry `json:"entries"`
	Cursor  string  `json:"cursor"`
	Done    bool    `json:"done"`

	// The first page says why this member cannot add an entry, or why the program may not see one that it adds.
	CreateBlocker string `json:"create_blocker,omitempty"`
	CreateWarning string `json:"create_warning,omitempty"`
}

// Outcome is the response to a successful write. It lets a client tell success from a status 200 that a
// proxy generated.
type Outcome struct {
	Applied string `json:"applied"`                  // "yes", or "pending" for a queued tag invalidation
	Version uint64 `json:"version,omitempty,string"` // set after a conditional write
	Warning string `json:"warning,omitempty"`        // why the program may not see the entry that was set
}

// TagsRequest is the body of a request to invalidate tags.
type TagsRequest struct {
	Tags       []string `json:"tags,omitempty"`
	TagsBase64 []string `json:"tags_base64,omitempty"` // for tags that are not valid UTF-8
}
