package kv

import (
	"cmp"
	"slices"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/encoding/value"
	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/guard"
	"github.com/inelpandzic/imdgo/internal/raft/group"
)

// This file lets tools write as the application would.

func (s *Shared) remember(m Map) {
	s.handlesMu.Lock()
	defer s.handlesMu.Unlock()
	if !slices.ContainsFunc(s.handles, func(h Map) bool { return h.Signature() == m.Signature() }) {
		s.handles = append(s.handles, m)
	}
}

// HandleFor returns a copy of the application's handle that has the format of old, or else of its first one. It returns
// m, which is from [OpenExisting], if there is none, or if old belongs to another release that is still running.
func (m *Map) HandleFor(old *group.Entry) *Map {
	m.Shared.handlesMu.Lock()
	defer m.Shared.handlesMu.Unlock()
	best := m
	for _, h := range m.Shared.handles {
		isUsable := h.identity() == m.identity() && !h.Checker.IsContested(*old)
		if isUsable && (best == m || h.Target.Format == old.Format) {
			h.waitsForAll = m.waitsForAll
			best = &h
		}
	}
	return best
}

// Prepare completes the write of an encoded key and value with their route, tags and TTL.
func (m *Map) Prepare(key string, v *Value, opts *WriteOptions) (k Key, err error) {
	defer guard.Catch("a function of the application", &err)
	if opts.TTL.Nanoseconds != 0 && m.Idle != 0 { // m is a copy; as in Expire, an operator may set a TTL
		m.Idle = 0
	}
	k, err = m.Schema.prepare(m, key, v, opts)
	if v.TTL == command.Remove { // Set would delete the entry
		err = errUncacheable
	}
	return k, err
}

func prepare[K value.Key, V any](m *Map, encoded string, to *Value, opts *WriteOptions) (Key, error) {
	t := NewTyped[K, V](m)
	key, keyErr := t.keys.Decode(encoded)
	v, err := t.codec.Decode(to.Bytes)
	if err := cmp.Or(keyErr, err); err != nil {
		return Key{}, errs.Invalidf("%w", err)
	}
	t.applyFuncs(to, key, v, opts)
	return t.routed(key, encoded), nil
}
