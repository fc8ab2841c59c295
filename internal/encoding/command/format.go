package command

import (
	"encoding/binary"

	"github.com/inelpandzic/imdgo/internal/encoding/codec"
)

// Format describes a stored value: its [Format.Encoding], its schema version, if it has one, and whether it is
// [Format.Marked]. A map's format is that of the values that it writes. A Format is a single word, so that a read
// checks it with one comparison.
type Format uint64

const (
	// FormatFlagBits is the number of bits in [Format.Flags].
	FormatFlagBits = 4

	flagsShift          = 32
	encodingMask        = 3
	versioned    Format = 4 << flagsShift
	marked       Format = 8 << flagsShift
)

// NewFormat returns the format with an encoding, and without a schema version.
func NewFormat(encoding uint8) Format { return JoinFormat(encoding&encodingMask, 0) }

// JoinFormat is the inverse of [Format.Flags] and [Format.Schema].
func JoinFormat(flags uint8, schema uint32) Format { return Format(flags)<<flagsShift | Format(schema) }

// WithSchema returns the format with f's flags and a schema version.
func (f Format) WithSchema(version uint32) Format { return JoinFormat(f.Flags(), version) | versioned }

// WithEncoding returns f with another encoding.
func (f Format) WithEncoding(encoding uint8) Format {
	return f&^NewFormat(encodingMask) | NewFormat(encoding)
}

// ForNil returns the format in which a map of format f stores a loaded nil slice of bytes. No bytes can tell that from
// an empty slice, so its entry is empty, and has no encoding. An earlier release loads such a value again.
func (f Format) ForNil() Format { return f.WithEncoding(0) }

// WithMark returns f, marked.
func (f Format) WithMark() Format { return f | marked }

// WithMarkOf returns f, marked if either format is.
func (f Format) WithMarkOf(other Format) Format { return f | other&marked }

// Flags returns the encoding, the bit that indicates a schema version, and the mark.
func (f Format) Flags() uint8 { return uint8(f >> flagsShift) }

// Encoding returns the format's value.Encoding, or 0 for imdgo's own records and for [Format.ForNil].
func (f Format) Encoding() uint8 { return f.Flags() & encodingMask }

// Versioned reports whether the value has a schema version.
func (f Format) Versioned() bool { return f&versioned != 0 }

// Schema returns the schema version, or 0 if there is none.
func (f Format) Schema() uint32 { return uint32(f) }

// Marked reports whether the value's tags, of which there may be none, come from a TagsFunc.
func (f Format) Marked() bool { return f&marked != 0 }

// SharesSchema reports whether the formats have the same schema version, or one of them has none.
func (f Format) SharesSchema(other Format) bool {
	return f&other&versioned == 0 || f.Schema() == other.Schema()
}

// CanRead reports whether a map of format f may serve a stored value. A map with a TagsFunc requires the mark,
// because an invalidation of its tags would miss any other value. The mark is separate from the schema version, so
// that an explicit version cannot bypass it. It is checked in one direction only, so that a release without tags keeps
// its hits.
func (f Format) CanRead(stored Format) bool { return f&^stored&marked == 0 && f.SharesSchema(stored) }

// Ignores reports whether a stored value is absent for a map of format f, because it lacks only the mark. The map may
// replace such a value, since its writer can read the replacement.
func (f Format) Ignores(stored Format) bool {
	return f.Marked() && !stored.Marked() && f.SharesSchema(stored)
}

// Valid reports whether this release knows the format.
func (f Format) Valid() bool {
	return f>>(flagsShift+FormatFlagBits) == 0 && f.Encoding() != encodingMask && (f.Versioned() || f.Schema() == 0)
}

// AppendFormat appends the encoding of f.
func AppendFormat(dst []byte, f Format) []byte {
	dst = append(dst, f.Flags())
	if f.Versioned() {
		return binary.BigEndian.AppendUint32(dst, f.Schema())
	}
	return dst
}

// ReadFormat decodes and validates the result of [AppendFormat].
func ReadFormat(r *codec.Reader) Format {
	f := JoinFormat(r.Byte("format"), 0)
	if f.Versioned() {
		f |= Format(r.Uint32("schema version"))
	}
	if !f.Valid() {
		r.Fail("format")
	}
	return f
}

// hasFormat reports whether operations of this kind carry the format of their sender's values.
func (k Kind) hasFormat() bool {
	switch k {
	case Set, SetIfAbsent, SetIfVersion, SetMany, SetManyIfUnchanged, Increment, Declare:
		return true
	}
	return false
}
