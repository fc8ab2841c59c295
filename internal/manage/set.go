package manage

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/inelpandzic/imdgo/forward"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/encoding/value"
	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/kv"
	"github.com/inelpandzic/imdgo/internal/node"
	"github.com/inelpandzic/imdgo/internal/raft/group"
)

// Set stores a JSON scalar under key as the application would, or refuses it.
//
// It writes through a handle that the application has opened in this process, which supplies the type, the schema
// version, the tags and the TTL. Without one, it takes the type and the version from the old entry, and refuses what
// those do not prove to be right. A new key is then stored without a version; see [Map.CheckCreate].
func (m *Map) Set(ctx context.Context, key string, text []byte, ttl *time.Duration) error {
	ctx = forward.WaitForLeader(ctx)
	w, err := m.newWrite(ctx, key, text, ttl)
	if err != nil {
		return m.kv.Wrap("setting entry", err)
	}
	return w.handle.Set(ctx, w.key, w.value, w.opts)
}

// SetIfVersion is like [Map.Set], but only if the entry's version is old. Version 0 matches a missing entry.
func (m *Map) SetIfVersion(ctx context.Context, key string, old uint64, text []byte,
	ttl *time.Duration) (version uint64, stored bool, err error) {
	ctx = forward.WaitForLeader(ctx)
	w, err := m.newWrite(ctx, key, text, ttl)
	if err != nil {
		return 0, false, m.kv.Wrap("conditionally setting entry", err)
	}
	return w.handle.SetIfVersion(ctx, w.key, old, w.value, w.opts)
}

// A write holds the arguments of a Set, and the handle that submits it.
type write struct {
	handle *kv.Map
	key    kv.Key
	value  kv.Value
	opts   kv.WriteOptions
}

func (m *Map) newWrite(ctx context.Context, key string, text []byte, ttl *time.Duration) (w write, err error) {
	k, err := m.parseKey(key)
	if err != nil {
		return w, err
	}
	latest := kv.ReadOptions{Guarantee: node.Guarantee{Linearizable: true}, Explicit: true}
	_, old, err := m.typed.Read(ctx, k.Encoded, latest)
	if err != nil && !errors.Is(err, errs.ErrNotFound) {
		return w, err
	}
	w.handle = m.kv.HandleFor(old.Entry)
	reason := editBlocker(w.handle, old.Entry)
	if err != nil { // the key is new
		var warning string
		reason, warning, err = m.CheckCreate(ctx)
		if warning != "" && m.warn != nil {
			m.warn(warning)
		}
	}
	if err != nil {
		return w, err
	}
	if reason != "" {
		return w, errs.Invalidf("%s", reason)
	}
	if ttl != nil && m.hasMaxIdle() {
		return w, errMaxIdle
	}
	data, err := encode(w.handle, old.Entry, text)
	if err != nil {
		return w, errs.Invalidf("%w", err)
	}
	if ttl != nil {
		w.opts.TTL = command.TTL{Nanoseconds: int64(*ttl), Explicit: true}
		w.opts.Err = kv.CheckTTL(*ttl)
	}
	w.key, w.value, err = w.handle.Prepare(k.Encoded, data, w.opts)
	return w, err
}

const useAnotherMember = "send the write to a member whose program uses the entry"

// CheckCreate returns why [Map.Set] would refuse any value for a new key, or else a warning if the application may not
// be able to read that value. A process that has not opened the map judges by another entry, if there is one.
func (m *Map) CheckCreate(ctx context.Context) (blocker, warning string, err error) {
	h := m.kv.HandleFor(group.Entry{})
	blocker = editBlocker(h, group.Entry{})
	if blocker != "" || !h.IsTool() {
		return blocker, "", nil
	}
	others, _, err := m.WithoutJSON().scan(forward.WaitForLeader(ctx), "", "", 1)
	if err != nil {
		return "", "", err
	}
	const unopened = "this member has not opened the map"
	for _, e := range others {
		switch {
		case e.format.Marked():
			return unopened + ", so it cannot compute the tags: send the write to a member that has", "", nil
		case e.format.Versioned() && !e.Raw && value.PlanLike(e.Stored, true) == nil:
			return unopened + ", whose values have a type that only your program knows", "", nil
		}
	}
	return "", unopened + ", so it can neither check the value's type nor compute tags, and your program may not " +
		"see the entry", nil
}

// editBlocker returns why no value may replace old through h, or "". old may be missing.
func editBlocker(h *kv.Map, old group.Entry) string {
	isOpaque := guessesType(h, old) && value.PlanLike(old.Bytes, old.Format.Versioned()) == nil
	switch {
	case h.Target.Type.IsInvalidation():
		return onlyTracks
	case !h.Schema.Plan.IsEditable():
		return fmt.Sprintf("the map's values are of type %.80s, which only your program can write", h.Schema.ValueType)
	case isOpaque && h.IsTool():
		return "the entry holds a value whose type only your program knows, and this member has not opened the map " +
			"with that type"
	case isOpaque:
		return "the entry holds a value of a type that only your program can write"
	case h.IsTool() && old.Format.Marked():
		return "the entry has tags, which this member cannot compute: " + useAnotherMember
	case h.IsTool() && h.IsOutdated(old.Format):
		return "the entry has an earlier schema version, and this member lacks the current type: " + useAnotherMember
	}
	return ""
}

// guessesType reports whether only old can tell the type of a value that h writes.
func guessesType(h *kv.Map, old group.Entry) bool {
	const msgpack = uint8(value.Msgpack)
	return !h.Schema.Versioned && h.Target.Format.Encoding() == msgpack && old.Format.Encoding() == msgpack
}

// encode returns the encoding of a JSON scalar that replaces old through h, for which there is no [editBlocker].
func encode(h *kv.Map, old group.Entry, text []byte) ([]byte, error) {
	if h.Schema.Versioned {
		return h.Schema.Plan.FromJSON(text)
	}
	encoding := value.Encoding(h.Target.Format.Encoding())
	if !guessesType(h, old) {
		return value.FromJSON(encoding, text)
	}
	data, err := value.PlanLike(old.Bytes, old.Format.Versioned()).FromJSON(text)
	switch {
	case err != nil && !h.IsTool(): // a map of any also takes another type
		return value.FromJSON(encoding, text)
	case err != nil:
		return nil, err
	case old.Format.Versioned() && value.MayOverflow(old.Bytes, data):
		return nil, fmt.Errorf("the value %.40q may not fit the map's type of integer, which this member lacks: %s",
			text, useAnotherMember)
	case value.IsInteger(data): // the application may assert that an any holds an int
		return value.KeepInt(old.Bytes, data), nil
	}
	return data, nil
}
