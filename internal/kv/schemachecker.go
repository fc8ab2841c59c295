package kv

import (
	"errors"
	"fmt"
	"reflect"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/encoding/value"
	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/kv/registry"
	"github.com/inelpandzic/imdgo/internal/raft/group"
	"github.com/inelpandzic/imdgo/internal/telemetry/logqueue"
)

// A SchemaChecker compares stored values with the schema of one handle, and counts and logs those that the handle
// cannot read.
type SchemaChecker struct {
	name      string
	format    command.Format // of the values that the handle writes
	inherited command.Format // see [Schema.inheritedFormat]
	encoding  value.Encoding // of its value type
	valueType reflect.Type
	untyped   bool          // values pass through in their stored encoding
	opened    *registry.Map // nil if the map was opened with [OpenExisting]

	counters   *Counters
	log        hclog.Logger
	logLimiter *logqueue.Limiter
}

// IsForeign reports whether a value was written with another schema version, or without the TagsFunc that the handle
// requires. Such values and their entries are called foreign.
func (c *SchemaChecker) IsForeign(f command.Format) bool {
	return !c.format.CanRead(f) && !c.inherited.CanRead(f)
}

// ignores reports whether a value of format f is absent for the handle, and if so, counts the mismatch.
func (c *SchemaChecker) ignores(f command.Format) bool {
	if !c.format.Ignores(f) {
		return false
	}
	c.noteForeign(f)
	return true
}

// IsContested reports whether e has another schema version, and a running process still uses that version, as during
// a rolling upgrade. A load must not replace such an entry, or the old and new releases of the application
// would keep replacing each other's values. An entry that only lacks the mark is not contested, because its writer
// can read the replacement.
func (c *SchemaChecker) IsContested(e group.Entry) bool {
	return e.Found() && !c.format.SharesSchema(e.Format) && c.opened.SchemaInUse(e.Format.Schema())
}

// Adapt returns a stored value in the map's own encoding. It fails for a foreign value.
func (c *SchemaChecker) Adapt(f command.Format, data []byte) ([]byte, error) {
	switch own := c.format; {
	case c.IsForeign(f):
		return nil, schemaError{f, own}
	case f.Encoding() == own.Encoding() || c.untyped:
		return data, nil
	case f == f.ForNil() && len(data) == 0 && c.encoding == value.Raw:
		return nil, nil
	}
	return c.encoding.Transcode(data)
}

// schemaError reports a foreign value.
type schemaError struct{ stored, own command.Format }

func (e schemaError) Error() string {
	if e.own.SharesSchema(e.stored) {
		return fmt.Sprintf("%v: value was written without TagsFunc, and this map has one", errs.ErrMapMismatch)
	}
	return fmt.Sprintf("%v: value was written with SchemaVersion(%d), and this map has version %d", errs.ErrMapMismatch,
		e.stored.Schema(), e.own.Schema())
}

func (schemaError) Unwrap() error { return errs.ErrMapMismatch }

// isForeignError reports whether err is that of a foreign value, or of one that counts as foreign because a field may
// have been renamed.
func isForeignError(err error) bool {
	_, isForeign := err.(schemaError)
	return isForeign || isRenameError(err)
}

func isRenameError(err error) bool {
	_, ok := errors.AsType[*value.RenameError](err)
	return ok
}

// skipsForeign reports whether e counts as foreign, and if so, counts the mismatch. It is for a caller that does not
// decode e.
func (m *Map) skipsForeign(e *group.Entry) bool {
	data, err := m.Checker.Adapt(e.Format, e.Bytes)
	if err == nil && m.Schema.isVersionImplied {
		err = m.Schema.Plan.Validate(data)
	}
	if !isForeignError(err) {
		return false
	}
	m.Checker.warnUnreadable(err)
	return true
}

// Mismatch describes a recent read of a foreign value.
type Mismatch struct {
	At          time.Time
	Type        reflect.Type
	Stored, Own command.Format
}

// LacksMark reports whether the value was written without a TagsFunc, and read through a map with one.
func (m *Mismatch) LacksMark() bool { return m.Own.Marked() && !m.Stored.Marked() }

// noteForeign is noteMismatch for a foreign value of format f.
func (c *SchemaChecker) noteForeign(f command.Format) { c.noteMismatch(schemaError{f, c.format}) }

// noteMismatch counts a foreign value, and logs it at most once a minute.
func (c *SchemaChecker) noteMismatch(e schemaError) {
	c.counters.Mismatches.add()
	if last := c.counters.LastMismatch.Load(); last != nil && last.Type == c.valueType &&
		time.Since(last.At) < time.Second {
		return // keep this cheap: during a rolling upgrade, most reads may find a mismatch
	}
	c.counters.LastMismatch.Store(&Mismatch{time.Now(), c.valueType, e.stored, e.own})
	message := "ignoring entries that were written with another schema version"
	if e.own.SharesSchema(e.stored) {
		message = "ignoring entries that were written without TagsFunc"
	}
	if values := c.valueType.String(); c.logLimiter.Allow(message + "\n" + c.name + "\n" + values) {
		c.log.Warn(message, "event", "schema_mismatch", "map", c.name, "type", values,
			"schema_version", e.own.Schema(), "stored_version", e.stored.Schema())
	}
}

// Rename describes a recent read of a value in which a field seems to have been renamed.
type Rename struct {
	At time.Time
	value.Rename
}

// outranks reports whether r should stay on record instead of next. A refusal says more, because it names the fix.
func (r *Rename) outranks(next value.Rename) bool {
	switch age := time.Since(r.At); {
	case r.Refusal == nil && next.Refusal != nil:
		return false
	case r.Refusal != nil && next.Refusal == nil:
		return age < time.Minute
	default:
		return age < time.Second
	}
}

// noteRename records r, and logs it at most once a minute.
func (c *SchemaChecker) noteRename(r value.Rename) {
	if last := c.counters.LastRename.Load(); last != nil && last.outranks(r) {
		return
	}
	c.counters.LastRename.Store(&Rename{time.Now(), r})
	switch {
	case r.Refusal != nil && c.logLimiter.Allow("refused rename\n"+c.name):
		c.log.Warn("ignoring entries in which a field may have been renamed", "event", "schema_mismatch",
			"map", c.name, "error", r.Refusal)
	case r.Refusal == nil && c.logLimiter.Allow("rename\n"+c.name):
		c.log.Warn("reading entries that lack a field and have an unknown one: if the field was renamed, restore its "+
			"stored name or raise SchemaVersion", "event", "schema_mismatch", "map", c.name, "type", r.Struct.String(),
			"unknown_fields", errs.Quote(r.Unknown), "missing_fields", errs.Quote(r.Missing))
	}
}

// warnUnreadable records that a read skipped an entry, because the entry is foreign or does not decode into
// the map's value type. It logs at most once a minute.
func (c *SchemaChecker) warnUnreadable(err error) {
	if e, ok := err.(schemaError); ok {
		c.noteMismatch(e)
	} else if isRenameError(err) {
		c.counters.Mismatches.add() // noteRename has logged it
	} else if values := c.valueType.String(); c.logLimiter.Allow(c.name + "\n" + values) {
		c.log.Warn("ignoring entries that do not decode into the map's value type", "event", "decode_failed",
			"map", c.name, "type", values, "error", err)
	}
}

// unreadableError returns the error for an entry that is foreign or does not decode into the map's value
// type.
func (c *SchemaChecker) unreadableError(err error) error {
	if e, ok := err.(schemaError); ok {
		c.noteMismatch(e)
		return err
	}
	if e, ok := errors.AsType[*value.RenameError](err); ok {
		c.counters.Mismatches.add()
		return fmt.Errorf("%w: %w", errs.ErrMapMismatch, e)
	}
	return fmt.Errorf("%w: value is not a valid %s: %w", errs.ErrMapMismatch, c.valueType, err)
}
