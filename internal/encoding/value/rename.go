package value

import (
	"bytes"
	"fmt"
	"reflect"
	"slices"

	"github.com/inelpandzic/imdgo/internal/guard"
)

// Suppose that a release renames the field UserID of a session, and keeps its schema version. It would then read each
// old session with the user 0. Such a value looks the same if one field was removed and another added, which is
// allowed. So if the program has chosen its version, the decoder only reports the value. Otherwise nobody has said
// which of the two happened, and the decoder refuses to guess.

// A Rename describes a stored struct that has fields which its type does not know, and lacks others which that type
// always stores.
type Rename struct {
	Struct           reflect.Type
	Unknown, Missing []string     // the stored names
	Refusal          *RenameError // nil if the missing fields were read as zero
}

// A RenameError reports a stored struct that lacks a field, and has an unknown one whose value that field could hold.
type RenameError struct {
	Struct           reflect.Type
	Unknown, Missing string // the stored names
}

func (e *RenameError) Error() string {
	tag := fmt.Sprintf("%.100s,alias:%s", e.Unknown, e.Missing)
	return fmt.Sprintf("value has the unknown field %.100q, and lacks the field %q of %s: if the field was renamed, "+
		"tag it msgpack:%q; if the two are unrelated, pass SchemaVersion(1)", e.Unknown, e.Missing, e.Struct, tag)
}

// A renamePolicy says what the decoder does about a [Rename].
type renamePolicy struct {
	report  func(Rename) // may be nil
	refuses bool
}

// OnRename makes p call report for the first [Rename] in each value that it decodes, and for one that it refuses. It
// must be called before p is used. report must be safe for concurrent use.
func (p *Plan) OnRename(report func(Rename)) { p.renames.report = report }

// RefuseRenames makes p return a [RenameError] instead of guessing. It must be called before p is used.
func (p *Plan) RefuseRenames() { p.renames.refuses = true }

// requiresAny reports whether any of fields is stored even if it is zero.
func requiresAny(fields []field) bool {
	for i := range fields {
		if !fields[i].omitEmpty {
			return true
		}
	}
	return false
}

// checkRename reports or refuses a Rename in encoded, which is a struct of type p that has been decoded, and has an
// unknown field.
func (d *decoder) checkRename(p *Plan, encoded []byte) error {
	policy := d.root.renames
	if !policy.refuses && (policy.report == nil || d.hasReportedRename) {
		return nil
	}
	r := p.findRename(encoded, policy.refuses)
	isNews := r.Refusal != nil || (r.Missing != nil && !d.hasReportedRename)
	if isNews && policy.report != nil {
		d.hasReportedRename = true
		policy.report(r)
	}
	if r.Refusal != nil {
		return r.Refusal
	}
	return nil
}

// findRename compares the fields of an encoded struct with those of p.
func (p *Plan) findRename(encoded []byte, mayRefuse bool) Rename {
	r := Rename{Struct: p.typ}
	stored := p.splitFields(encoded)
	missing := p.missingFields(stored)
	for _, f := range missing {
		r.Missing = append(r.Missing, f.name)
	}
	for _, e := range stored {
		if e.field != nil {
			continue
		}
		encodedName, _ := text(e.name)
		name := string(encodedName)
		r.Unknown = append(r.Unknown, name)
		for _, f := range missing {
			if mayRefuse && r.Refusal == nil && f.couldHold(name, e.value) {
				r.Refusal = &RenameError{p.typ, name, f.name}
			}
		}
	}
	return r
}

// missingFields returns the fields that p always stores, and that an encoded struct lacks.
func (p *Plan) missingFields(stored []encodedField) (missing []*field) {
	for i := range p.fields {
		f := &p.fields[i]
		hasField := func(e encodedField) bool { return e.field != nil && f.isPartOf(e.field) }
		if !f.omitEmpty && !slices.ContainsFunc(stored, hasField) {
			missing = append(missing, f)
		}
	}
	return missing
}

// couldHold reports whether f could be the field that is stored under another name, or a new struct around that field.
func (f *field) couldHold(name string, encoded []byte) bool {
	moved := f.plan.target().names[name]
	return f.plan.decodesNonzero(encoded) || (moved != nil && moved.plan.decodesNonzero(encoded))
}

// decodesNonzero reports whether encoded is a value of the type, other than a zero or an empty one.
func (p *Plan) decodesNonzero(encoded []byte) bool {
	v, ok := p.tryDecode(encoded)
	return ok && !isBlank(v)
}

// isRenamedZero reports whether encoded is a zero or an empty value that one of the missing fields could hold.
//
// Suppose that Banned is false, and a release has renamed it to Blocked. That entry is not refused, because it is read
// correctly. But if an update set Blocked and kept Banned, no field would be missing any more. The releases would then
// disagree without an error, and an alias would read the stale false.
func isRenamedZero(encoded []byte, missing []*field) bool {
	return slices.ContainsFunc(missing, func(f *field) bool {
		_, fits := f.plan.tryDecode(encoded)
		if !fits {
			return false
		}
		if f.plan.isEncodedZero(encoded) { // of a struct, an array or an enum with names
			return true
		}
		v, ok := planOf(reflect.TypeFor[any](), untyped).tryDecode(encoded) // the field's type may ignore a part
		return ok && (v.IsNil() || isBlank(v.Elem()))
	})
}

// isEncodedZero reports whether encoded is exactly what the type stores for its zero value.
func (p *Plan) isEncodedZero(encoded []byte) bool {
	defer guard.IgnorePanic() // a marshaler need not expect a zero value
	zero, err := p.encodeValue(reflect.New(p.typ).Elem(), MaxBytes, false)
	return err == nil && bytes.Equal(zero, encoded)
}

// tryDecode decodes a value without looking for renames.
func (p *Plan) tryDecode(encoded []byte) (v reflect.Value, ok bool) {
	trial := *p
	trial.renames = renamePolicy{} // a part of a recursive type can be its root
	variable := reflect.New(p.typ)
	err := trial.decode(encoded, pointerOf(variable), valueLimits(encoded))
	return variable.Elem(), err == nil
}

func isBlank(v reflect.Value) bool {
	if v.Kind() == reflect.Slice || v.Kind() == reflect.Map {
		return v.Len() == 0
	}
	return v.IsZero()
}

// isPartOf reports whether f is other, or a field that other inlines.
func (f *field) isPartOf(other *field) bool {
	return len(other.index) <= len(f.index) && slices.Equal(other.index, f.index[:len(other.index)])
}
