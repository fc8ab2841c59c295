package kv

import (
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
)

// This file chooses the TTL of a write.

// WriteTTL returns the TTL of a write. If opts sets none, that is this node's default TTL, which the map's
// own TTL overrides when the write is applied.
func (m *Map) WriteTTL(opts WriteOptions) (command.TTL, error) {
	switch {
	case m.Idle != 0 && opts.TTL.Explicit:
		return opts.TTL, errTTLWithMaxIdle
	case opts.Err != nil || opts.TTL.Explicit:
		m.Engine.warnIfUnitless(m.Name, "TTL", time.Duration(opts.TTL.Nanoseconds))
		return opts.TTL, opts.Err
	case m.Idle != 0:
		return command.TTL{Nanoseconds: int64(IdleTTL(m.Idle)), Explicit: true}, nil
	}
	return command.TTL{Nanoseconds: int64(m.Engine.Config.DefaultTTL)}, nil
}

// keptTTL returns the TTL for a write that preserves the expiry of an existing entry. In a map with
// MaxIdle, the write resets the expiry instead.
func (m *Map) keptTTL(opts WriteOptions) (command.TTL, error) {
	ttl, err := m.WriteTTL(opts)
	ttl.Keep = m.Idle == 0
	return ttl, err
}

// warnIfUnitless logs a duration that is so short that it was probably written without a unit, as in TTL(300).
func (eng *Engine) warnIfUnitless(mapName, option string, d time.Duration) {
	if 0 < d && d < time.Millisecond && eng.LogLimiter.Allow("unit "+option+"\n"+mapName) {
		eng.Log.Warn("duration is less than a millisecond: multiply it by a unit, such as time.Second",
			"event", "duration_too_short", "map", mapName, "option", option, "duration", d)
	}
}
