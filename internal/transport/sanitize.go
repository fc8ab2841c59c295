package transport

import (
	"strings"
	"unicode"
)

// maxTextLen is the maximum length of a human-readable message from another node.
const maxTextLen = 500

// Sanitize makes text from another node safe to print in logs and on terminals. It truncates the text and
// replaces line breaks and other unprintable characters.
func Sanitize(text string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsPrint(r) {
			return r
		}
		return '.'
	}, text[:min(len(text), maxTextLen)])
}
