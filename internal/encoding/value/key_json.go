package value

import (
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"strconv"
	"unicode/utf16"
	"unicode/utf8"
)

// keyToJSON formats an encoded struct key as a JSON array. A malformed element appears as null.
func keyToJSON(encoded string) string {
	b := []byte{'['}
	for encoded != "" {
		var e keyElement
		e, encoded = keyCut(encoded)
		b = e.appendJSON(b)
		if encoded != "" {
			b = append(b, ',')
		}
	}
	return string(append(b, ']'))
}

func (e keyElement) appendJSON(b []byte) []byte {
	switch e.tag {
	case keyBool:
		return strconv.AppendBool(b, e.n != 0)
	case keyInteger:
		return strconv.AppendUint(b, e.n, 10)
	case keyNegative:
		return strconv.AppendInt(b, int64(^e.n), 10)
	case keyBytes:
		return fmt.Appendf(b, `{"hex":"%x"}`, e.data)
	case keyString:
		if utf8.ValidString(e.data) {
			return keyAppendQuoted(b, e.data)
		}
		return fmt.Appendf(b, `{"base64":%q}`, base64.StdEncoding.EncodeToString([]byte(e.data)))
	}
	return append(b, "null"...)
}

// keyAppendQuoted appends a JSON string. Unlike encoding/json, it escapes all invisible characters, so that the
// command and the console can show the key as it is.
func keyAppendQuoted(b []byte, s string) []byte {
	b = append(b, '"')
	for _, r := range s {
		switch {
		case r == '"' || r == '\\':
			b = append(b, '\\', byte(r))
		case strconv.IsPrint(r) && r != utf8.RuneError:
			b = utf8.AppendRune(b, r)
		default:
			for _, unit := range utf16.AppendRune(nil, r) {
				b = fmt.Appendf(b, `\u%04x`, unit)
			}
		}
	}
	return append(b, '"')
}

// keyFromJSON is the inverse of keyToJSON. It cannot check that an integer is within the range of its field.
func keyFromJSON(kind KeyKind, text string) (string, error) {
	// Decoding into an array bounds the memory: encoding/json discards further elements.
	var elements *[keyMaxFields + 1]json.RawMessage
	err := json.Unmarshal([]byte(text), &elements)
	if err != nil || elements == nil || !utf8.ValidString(text) {
		return "", fmt.Errorf(`key %.80q is not a JSON array, such as ["acme",42]`, text)
	}
	var encoded []byte
	var shape keyShape
	for _, element := range elements {
		if element == nil {
			break
		}
		e, ok := keyParseElement(element)
		if !ok {
			return "", fmt.Errorf(`key element %.80q is not a string, an integer, a boolean, {"hex":"…"} or `+
				`{"base64":"…"}`, element)
		}
		encoded = e.append(encoded)
		shape = shape.with(e.tag, len(e.data))
	}
	if shape.hash() != kind&keyShapeMask {
		return "", fmt.Errorf("key %.80q differs from the map's keys in the number or types of its elements", text)
	}
	return string(encoded), nil
}

// keyParseElement parses one valid JSON value.
func keyParseElement(text []byte) (e keyElement, ok bool) {
	switch text[0] {
	case 't':
		return keyElement{tag: keyBool, n: 1}, true
	case 'f':
		return keyElement{tag: keyBool}, true
	case '"':
		var s string
		err := json.Unmarshal(text, &s)
		return keyElementOfData(keyString, s), err == nil
	case '{':
		return keyParseObject(text)
	case '-':
		n, err := strconv.ParseInt(string(text), 10, 64)
		return keyElementOfInt(n), err == nil
	}
	n, err := strconv.ParseUint(string(text), 10, 64)
	return keyElement{tag: keyInteger, n: n}, err == nil
}

func keyParseObject(text []byte) (e keyElement, ok bool) {
	var object map[string]string
	if err := json.Unmarshal(text, &object); err != nil || len(object) != 1 {
		return keyElement{}, false
	}
	if digits, ok := object["hex"]; ok {
		b, err := hex.DecodeString(digits)
		return keyElementOfData(keyBytes, string(b)), err == nil
	}
	b, err := base64.StdEncoding.DecodeString(object["base64"])
	return keyElementOfData(keyString, string(b)), err == nil && len(b) > 0
}
