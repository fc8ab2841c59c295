package report

import "strings"

// The marks between which a document has the results of a run.
const (
	MarkBegin = "<!-- results: written by the benchmark -->"
	MarkEnd   = "<!-- end of results -->"
)

// HasMarks reports whether a document has a place for results.
func HasMarks(document string) bool {
	_, rest, _ := strings.Cut(document, MarkBegin)
	return strings.Contains(rest, MarkEnd)
}

// Between puts text between the marks of a document, or in its place if it has
// none.
func Between(document, text string) string {
	if !HasMarks(document) {
		return text
	}
	before, rest, _ := strings.Cut(document, MarkBegin)
	_, after, _ := strings.Cut(rest, MarkEnd)
	return before + MarkBegin + "\n\n" + strings.TrimSpace(text) + "\n\n" + MarkEnd + after
}
