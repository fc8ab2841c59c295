// Package markdown wraps the prose of the project's documents, for the programs that generate them and for the
// test that checks them.
package markdown

import (
	"regexp"
	"strings"
	"unicode/utf8"
)

// Width is the maximum length of a line of prose, in characters.
const Width = 120

// codeIndent is the indentation that starts a code block.
const codeIndent = 4

var (
	// listMarker matches the start of a list item, up to its text.
	listMarker = regexp.MustCompile(`^ *([-+*]|\d+[.)]) +`)
	// verbatim matches a line, without its indentation, of a table, a heading, a quote or HTML.
	verbatim = regexp.MustCompile(`^([|<>]|#+ )`)
	// word matches text that must stay on one line. It has spaces only within code spans and links.
	word = regexp.MustCompile("(?:``.+?``|`[^`]+`|\\[(?:`[^`]+`|[^][`])*\\]\\([^)]*\\)|[^ ])+")
	// blockStart matches a word that would end the paragraph if it started a line.
	blockStart = regexp.MustCompile("^(([-+*=_]+|#+|\\d+[.)])$|[|<>]|```|~~~)")
)

// Wrap refills the paragraphs and list items that have a line longer than Width. It never breaks a link or a
// code span, so a line that holds nothing else may remain too long.
func Wrap(document string) string {
	var (
		out        []string
		paragraph  []string
		fenced     bool
		listIndent int // the indentation of the text of the current list item
	)
	flush := func() {
		out = append(out, fill(paragraph)...)
		paragraph = nil
	}
	for line := range strings.SplitSeq(document, "\n") {
		text := strings.TrimLeft(line, " ")
		indent := len(line) - len(text)
		isFence := strings.HasPrefix(text, "```")
		if isFence {
			fenced = !fenced
		}
		isIndentedCode := paragraph == nil && indent >= listIndent+codeIndent
		isCode := fenced || isFence || isIndentedCode
		if isCode || text == "" || verbatim.MatchString(text) {
			flush()
			out = append(out, line)
			continue
		}
		if marker := listMarker.FindString(line); marker != "" {
			flush()
			listIndent = len(marker)
		} else if paragraph == nil {
			listIndent = indent
		}
		paragraph = append(paragraph, line)
	}
	flush()
	return strings.Join(out, "\n")
}

// fill returns the lines of a paragraph or list item, refilled if one of them is too long.
func fill(paragraph []string) []string {
	tooLong := false
	for _, line := range paragraph {
		tooLong = tooLong || (!fits(line) && len(words(line[len(prefixOf(line)):])) > 1)
	}
	if !tooLong {
		return paragraph
	}
	prefix := prefixOf(paragraph[0])
	indent := strings.Repeat(" ", len(prefix))
	var text strings.Builder
	text.WriteString(paragraph[0][len(prefix):])
	for _, line := range paragraph[1:] {
		text.WriteString(" " + strings.TrimSpace(line))
	}
	all := words(text.String())
	lines := []string{prefix + all[0]}
	for _, w := range all[1:] {
		last := len(lines) - 1
		if longer := lines[last] + " " + w; fits(longer) {
			lines[last] = longer
		} else {
			lines = append(lines, indent+w)
		}
	}
	return lines
}

func fits(line string) bool { return utf8.RuneCountInString(line) <= Width }

// prefixOf returns the indentation of a line, with its list marker if it has one.
func prefixOf(line string) string {
	if marker := listMarker.FindString(line); marker != "" {
		return marker
	}
	return line[:len(line)-len(strings.TrimLeft(line, " "))]
}

// words splits text wherever a line may break.
func words(text string) []string {
	var all []string
	for _, w := range word.FindAllString(text, -1) {
		if len(all) > 0 && blockStart.MatchString(w) {
			all[len(all)-1] += " " + w
		} else {
			all = append(all, w)
		}
	}
	return all
}
