package value

import (
	"bytes"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/vmihailenco/msgpack/v5/msgpcode"
)

// This file decides which values an operator may replace, and encodes the replacement for the program's type. JSON
// cannot tell a float32 from a float64, or say whether 300 fits, and a wrong guess makes the entry unreadable.

// IsEditable reports whether a JSON scalar can stand for a value. That holds for strings, bytes, booleans, numbers and
// any, and for a type that is stored as its text, such as slog.Level, unless it is a struct.
func (p *Plan) IsEditable() bool {
	switch t := p.target(); t.class {
	case classBytes, classByteArray, classAny:
		return true
	case classText:
		return t.typ.Kind() != reflect.Struct
	default:
		return t.isScalar()
	}
}

// FromJSON is like the function [FromJSON], but fails unless the type of p can hold the value.
func (p *Plan) FromJSON(text []byte) ([]byte, error) {
	b, err := FromJSON(p.Encoding(), text)
	if err != nil {
		return nil, err
	}
	t := p.target()
	if t.class == classFloat {
		wouldRoundInteger := IsInteger(b) && p.Validate(b) != nil
		f, ok := parseFloat(text, t.size)
		if ok && !wouldRoundInteger {
			return Marshal(f)
		}
	}
	lacksName := false
	if t.class == classText { // other values may be raw, and so empty
		_, lacksName = newNumber(b)
	}
	if lacksName || p.Validate(b) != nil {
		return nil, fmt.Errorf("the value %.40q does not fit type %.80s", text, t.typ)
	}
	return b, nil
}

// nonFinite holds the floats that [JSON] shows as strings.
var nonFinite = []string{`"NaN"`, `"+Inf"`, `"-Inf"`}

// parseFloat returns the float32 or float64 in a JSON scalar. size is in bytes.
func parseFloat(text []byte, size int) (f any, ok bool) {
	number := string(bytes.TrimSpace(text))
	if slices.Contains(nonFinite, number) {
		number = strings.Trim(number, `"`)
	}
	parsed, err := strconv.ParseFloat(number, 8*size)
	if size == 4 {
		return float32(parsed), err == nil
	}
	return parsed, err == nil
}

// PlanLike guesses the plan of a value in the encoding Msgpack, for a process that lacks its type. It returns nil if
// the value is not editable. isTyped says that the value is not from a map of any, so bytes may be a codec's result.
func PlanLike(stored []byte, isTyped bool) *Plan {
	if Check(stored) != nil {
		return nil
	}
	n, isNumber := newNumber(stored)
	var like any // a pointer, because a plain string would have the encoding Raw
	switch code := stored[0]; {
	case code == msgpcode.Float:
		like = new(float32)
	case code == msgpcode.Double:
		like = new(float64)
	case isNumber && !n.isInt64():
		like = new(uint64)
	case isNumber:
		like = new(int64)
	case code == msgpcode.True, code == msgpcode.False:
		like = new(bool)
	case msgpcode.IsString(code), msgpcode.IsBin(code) && !isTyped:
		like = new(string)
	case code == msgpcode.Nil && !isTyped:
		like = new(any)
	default:
		return nil
	}
	return planOf(reflect.TypeOf(like), untyped).Plan
}

// MayOverflow reports whether old and next are encoded integers, and some integer type can hold old but not next.
func MayOverflow(old, next []byte) bool {
	if !IsInteger(old) || !IsInteger(next) {
		return false
	}
	a, _ := newNumber(old)
	b, _ := newNumber(next)
	return slices.ContainsFunc([]Integer{8, 16, 32, 64, Signed | 8, Signed | 16, Signed | 32, Signed | 64},
		func(t Integer) bool { return t.holds(a.bits, a.negative) && !t.holds(b.bits, b.negative) })
}
