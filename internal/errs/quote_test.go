package errs

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"
)

func TestErrorQuotesAtMostALine(t *testing.T) {
	cause := strings.Repeat("the cause follows, ", 20)
	for _, unit := range []string{"x", "é", "\x00", `"`, `\`, "a line\n", `" "`} {
		for padding := range 6 { // moves the cut
			long := strings.Repeat("p", padding) + strings.Repeat(unit, 1000)
			list := append([]string{long[:padding]}, slices.Repeat([]string{unit}, 1000)...)
			for _, input := range []any{long, list} {
				err := Wrap("opening", long, Invalidf("input %q: %s%q", input, cause, "end"))
				text := err.Error()
				isShort := len(text) < 2*maxQuote+len(cause)+100 && strings.Count(text, "…") == 2
				if !isShort || !strings.HasSuffix(text, cause+`"end"`) || !utf8.ValidString(text) {
					t.Errorf("got %.1000s", text)
				}
				if !errors.Is(err, ErrInvalid) {
					t.Errorf("%v is not ErrInvalid", err)
				}
			}
		}
	}
}

func TestQuote(t *testing.T) {
	line := strings.Repeat("x", maxQuote-2)
	for want, input := range map[string]any{
		`"` + line + `"`:  line,
		`"` + line + `"…`: line + "x",
		`["a" "b\r\n"]`:   []string{"a", "b\r\n"},
	} {
		if got := Quote(input); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}
