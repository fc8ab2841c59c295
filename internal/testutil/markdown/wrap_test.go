package markdown

import (
	"cmp"
	"strings"
	"testing"
)

func TestWrap(t *testing.T) {
	// In the table, X stands for a word that nearly fills a line.
	expand := strings.NewReplacer("X", strings.Repeat("x", Width-5)).Replace
	for _, tt := range []struct {
		name, text string
		want       string // empty if the text must not change
	}{
		{"paragraph", "X four five\nsix\n\nseven\n", "X four\nfive six\n\nseven\n"},
		{"short lines", "one\ntwo\n", ""},
		{"characters, not bytes", "X äöüß", ""},
		{"list items", "- X one two\n10. X three\n", "- X\n  one two\n10. X\n    three\n"},
		{"paragraph in a list item", "10. a\n\n    X one", "10. a\n\n    X\n    one"},
		{"code span", "X (`a b`)", "X\n(`a b`)"},
		{"link", "X [a b](c).", "X\n[a b](c)."},
		{"list marker", "X four - five", "X\nfour - five"},
		{"number", "X four 5. Six", "X\nfour 5. Six"},
		{"long link", "- [X and more](c)", ""},
		{"table and heading", "# X and more\n| X and more |", ""},
		{"code blocks", "```\nX and more\n```\n\n    X and more\n", ""},
	} {
		want := expand(cmp.Or(tt.want, tt.text))
		if got := Wrap(expand(tt.text)); got != want {
			t.Errorf("%s: got\n%s\nwant\n%s", tt.name, got, want)
		}
	}
}
