package openapi

import (
	"fmt"
	"net/url"
	"strings"
	"unicode"
	"unicode/utf8"
)

// escapePrefix marks the escaped form of a key or a name.
const escapePrefix = "escaped:"

// Escape returns the display form of a key or a map name. If any byte would be invisible, the result is
// "escaped:" followed by the percent-encoded bytes. That form contains no quotes, spaces or backslashes, so
// it passes through shells and xargs unchanged.
func Escape(text string) string {
	hidden := func(r rune) bool { return !unicode.IsPrint(r) || r == utf8.RuneError }
	if !strings.ContainsFunc(text, hidden) && text == strings.TrimSpace(text) &&
		!strings.HasPrefix(text, escapePrefix) {
		return text
	}
	out := []byte(escapePrefix)
	for _, b := range []byte(text) {
		isLetter := 'a' <= b|0x20 && b|0x20 <= 'z'
		isDigit := '0' <= b && b <= '9'
		if isLetter || isDigit || strings.IndexByte("-./:_", b) >= 0 {
			out = append(out, b)
		} else {
			out = fmt.Appendf(out, "%%%02X", b)
		}
	}
	return string(out)
}

// Unescape reverses [Escape]. It leaves strings that Escape never returns unchanged, so "escaped:admin" is
// not an alias of the key "admin".
func Unescape(shown string) string {
	if text, err := url.PathUnescape(strings.TrimPrefix(shown, escapePrefix)); err == nil && Escape(text) == shown {
		return text
	}
	return shown
}
