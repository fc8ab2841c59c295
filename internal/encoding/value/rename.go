package value

import (
	"reflect"
	"slices"
)

// Suppose that a release renames the field UserID of a session, and keeps its schema version. It then reads each old
// session with the user 0. The decoder cannot refuse such a value, because it looks the same if one field was removed
// and another added, which is allowed. So it only reports it.

// A Rename describes a stored struct that has fields which its type does not know, and lacks others which that type
// always stores.
type Rename struct {
	Struct           reflect.Type
	Unknown, Missing []string // the stored names
}

// OnRename makes p call report for the first [Rename] in each value that it decodes. It must be called before p is
// used. report must be safe for concurrent use.
func (p *Plan) OnRename(report func(Rename)) { p.reportRename = report }

// requiresAny reports whether any of fields is stored even if it is zero.
func requiresAny(fields []field) bool {
	for i := range fields {
		if !fields[i].omitEmpty {
			return true
		}
	}
	return false
}

// checkRename reports a Rename in encoded, which is a struct of type p that has been decoded, and has an unknown field.
func (d *decoder) checkRename(p *Plan, encoded []byte) {
	if d.root.reportRename == nil || d.hasReportedRename {
		return
	}
	r := Rename{Struct: p.typ}
	var stored []*field
	for _, e := range p.splitFields(encoded) {
		if e.field != nil {
			stored = append(stored, e.field)
			continue
		}
		name, _ := text(e.name)
		r.Unknown = append(r.Unknown, string(name))
	}
	for i := range p.fields {
		f := &p.fields[i]
		if !f.omitEmpty && !slices.ContainsFunc(stored, f.isPartOf) {
			r.Missing = append(r.Missing, f.name)
		}
	}
	if r.Missing != nil {
		d.hasReportedRename = true
		d.root.reportRename(r)
	}
}

// isPartOf reports whether f is other, or a field that other inlines.
func (f *field) isPartOf(other *field) bool {
	return len(other.index) <= len(f.index) && slices.Equal(other.index, f.index[:len(other.index)])
}
