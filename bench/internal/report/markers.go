package report

import "strings"

// A Block is the marker with which generated results start in a document. They end with [EndMarker].
type Block string

// The blocks of the service with a database, of its faults, of the queries in virtual time, and of all other results.
const (
	ServiceBlock Block = "<!-- service results: written by the benchmark -->"
	FaultBlock   Block = "<!-- fault results: written by the benchmark -->"
	QueryBlock   Block = "<!-- query results: written by the benchmark -->"
	MainBlock    Block = "<!-- results: written by the benchmark -->"
)

// EndMarker ends a [Block].
const EndMarker = "<!-- end of results -->"

// IsIn reports whether a document contains the block.
func (b Block) IsIn(document string) bool {
	_, rest, _ := strings.Cut(document, string(b))
	return strings.Contains(rest, EndMarker)
}

// Replace puts text into the document's block. If there is none, it returns text alone.
func (b Block) Replace(document, text string) string {
	if !b.IsIn(document) {
		return text
	}
	before, rest, _ := strings.Cut(document, string(b))
	_, after, _ := strings.Cut(rest, EndMarker)
	return before + string(b) + "\n\n" + strings.TrimSpace(text) + "\n\n" + EndMarker + after
}
