// Package quotes checks the numbers that the documents quote in prose.
package quotes

import (
	"fmt"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"
)

// In returns a function that checks that a document contains a phrase, however its lines are wrapped.
func In(t *testing.T, path string) func(format string, args ...any) {
	t.Helper()
	document, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	text := strings.Join(strings.Fields(string(document)), " ")
	return func(format string, args ...any) {
		t.Helper()
		phrase := fmt.Sprintf(format, args...)
		// A number at either end must not match a part of a longer one.
		whole := regexp.MustCompile(" " + regexp.QuoteMeta(phrase) + `[.,]?[ (]`)
		if !whole.MatchString(text) {
			t.Errorf("%s does not say %q", path, phrase)
		}
	}
}

// Spell returns n as prose writes it: as a word from zero to ten, and otherwise in digits.
func Spell(n int) string {
	words := []string{"zero", "one", "two", "three", "four", "five", "six", "seven", "eight", "nine", "ten"}
	if n < 0 || n >= len(words) {
		return strconv.Itoa(n)
	}
	return words[n]
}
