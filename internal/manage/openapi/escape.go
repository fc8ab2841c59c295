package openapi

import (
	"fmt"
	"net/url"
	"strings"
	"unicode"
	"unicode/utf8"
)

// escapePrefix begins the escaped form of a key or a name.
const escapePrefix = "escaped:"

// Escape returns a key or the name of a map as all tools show it. If a person could not see each
// byte, the result is "escaped:" and the percent-encoded bytes. This form has no quotes, spaces or
// backslashes, so it passes through shells and xargs unchanged.
func Escape(text string) string {
	hidden := func(r rune) bool { return !unicode.IsPrint(r) || r == utf8.RuneError }
	if !strings.ContainsFunc(text, hidden) && text == strings.TrimSpace(text) &&
		!strings.HasPrefix(text, escapePrefix) {
		return text
	}
	out := []byte(escapePrefix)
	for _, b := range []byte(text) {
		if 'a' <= b|0x20 && b|0x20 <= 'z' || '-' <= b && b <= ':' || b == '_' {
			out = append(out, b)
		} else {
			out = fmt.Appendf(out, "%%%02X", b)
		}
	}
	return string(out)
}

// Unescape undoes [Escape]. Texts that Escape never returns stand for themselves, so
// "escaped:admin" is no second name of the key "admin".
func Unescape(shown string) string {
	if text, err := url.PathUnescape(strings.TrimPrefix(shown, escapePrefix)); err == nil && Escape(text) == shown {
		return text
	}
	return shown
}
