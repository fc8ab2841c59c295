package kv

import (
	"cmp"
	"context"
	"slices"

	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/encoding/value"
	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/guard"
	"github.com/inelpandzic/imdgo/internal/raft/group"
)

// Suppose that an operator saves a session. A map from [OpenExisting] knows neither the session's type nor its tags, so
// the application could not read what that map stores, and the user would be logged out.
//
// So a process remembers the handles that the application has opened, and a tool writes through one of them.

// remember records a handle of the application. Of those with one signature, it keeps the first that computes TTLs, or
// else the last. The default map, for example, is opened without options before the application can pass any.
func (s *Shared) remember(m Map) {
	s.handlesMu.Lock()
	defer s.handlesMu.Unlock()
	i := slices.IndexFunc(s.handles, func(h Map) bool { return h.Signature() == m.Signature() })
	switch {
	case i < 0:
		s.handles = append(s.handles, m)
	case s.handles[i].Schema.ttlFunc == nil && s.handles[i].Idle == 0:
		s.handles[i] = m
	}
}

// handles returns copies of the application's handles that have the name and the type of m.
func (m *Map) handles() []Map {
	m.Shared.handlesMu.Lock()
	defer m.Shared.handlesMu.Unlock()
	return slices.DeleteFunc(slices.Clone(m.Shared.handles), func(h Map) bool { return h.identity() != m.identity() })
}

// HandleFor returns the handle through which a tool replaces old, which may be missing. m must be from [OpenExisting].
// The result is a copy of a handle of the application. If none suits old, it is a copy of m that keeps the schema
// version of old.
func (m *Map) HandleFor(old group.Entry) *Map {
	handles := slices.DeleteFunc(m.handles(), func(h Map) bool { return !h.mayReplace(old) })
	if len(handles) == 0 {
		h := *m
		if old.Format.Versioned() {
			encoding := cmp.Or(old.Format.Encoding(), uint8(value.Raw)) // nil bytes have none
			h.Target.Format = old.Format.WithEncoding(encoding)
		}
		return &h
	}
	if slices.ContainsFunc(handles, func(h Map) bool { return h.HasTags() }) { // all handles can read what those write
		handles = slices.DeleteFunc(handles, func(h Map) bool { return !h.HasTags() })
	}
	i := slices.IndexFunc(handles, func(h Map) bool { return h.Target.Format == old.Format })
	if i < 0 {
		latest := m.Target.Format.Encoding()
		i = slices.IndexFunc(handles, func(h Map) bool { return h.Target.Format.Encoding() == latest })
	}
	h := handles[max(i, 0)]
	h.waitsForAll = m.waitsForAll
	return &h
}

// mayReplace reports whether a write through m leaves old with tags and a schema version, if it has those, and does not
// take it from another release that is still running.
func (m *Map) mayReplace(old group.Entry) bool {
	losesTags := old.Format.Marked() && !m.HasTags()
	losesVersion := old.Format.Versioned() && !m.Schema.Versioned
	isTaken := m.Checker.IsForeign(old.Format) && m.Checker.IsContested(old)
	return !losesTags && !losesVersion && !isTaken
}

// IsTool reports whether m is from [OpenExisting], and so lacks the application's types.
func (m *Map) IsTool() bool { return m.Schema.untyped }

// IsOutdated reports whether f has a schema version, and the running processes have opened the map only with others.
func (m *Map) IsOutdated(f command.Format) bool {
	var inUse []uint32
	for _, p := range m.registration().Registrants {
		inUse = append(inUse, p.Schemas...)
	}
	return f.Versioned() && len(inUse) > 0 && !slices.Contains(inUse, f.Schema())
}

// registration returns the cluster's record of the processes that have the map open.
func (m *Map) registration() fsm.Registration {
	return m.Engine.node.MetadataState().Registry.Registration(fsm.MapID{Name: m.Name, Type: m.identity().Type})
}

// CreateIfRegistered creates a map without entries, if a running process has it open.
func (eng *Engine) CreateIfRegistered(ctx context.Context, name string) error {
	for id, r := range eng.node.MetadataState().Registry.Registrations() {
		if id.Name != name || len(r.Registrants) == 0 {
			continue
		}
		_, err := eng.node.Do(ctx, 0, func(dst []byte, timeout uint64) []byte {
			return command.AppendDelete(dst, timeout, command.Target{Type: id.Type, Name: name}, nil) // no keys
		})
		return errs.NotSent(err) // whatever the outcome, no entry has changed
	}
	return nil
}

// Prepare returns the key and the value that the application would write, given their encodings. m must be from
// [Map.HandleFor], and must submit the write.
func (m *Map) Prepare(key string, data []byte, opts WriteOptions) (k Key, v Value, err error) {
	defer guard.Catch("a function of the application", &err)
	v.Bytes = data
	k, err = m.Schema.prepare(m, key, &v, &opts)
	if v.TTL == command.Remove { // Set would delete the entry
		return k, v, errUncacheable
	}
	return k, v, err
}
