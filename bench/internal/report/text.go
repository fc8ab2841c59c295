package report

import (
	"bufio"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"unicode/utf8"
)

// Text writes the report for a terminal.
func Text(w io.Writer, r *Report) error {
	out := bufio.NewWriter(w)
	fmt.Fprintf(out, "\n%s\n%s\n%s\n", r.Command, r.Machine.Describe(), r.formatVersions())
	for _, line := range r.Setup {
		fmt.Fprintf(out, "  %s\n", line)
	}
	for _, t := range r.tables() {
		fmt.Fprintf(out, "\n%s\n", t.title)
		if t.caption != "" {
			fmt.Fprintf(out, "  %s\n", t.caption)
		}
		widths := t.widths()
		for _, row := range append([][]string{t.header}, t.rows...) {
			fmt.Fprintf(out, "  %s\n", formatRow(row, widths))
		}
	}
	if len(r.Notes) > 0 {
		fmt.Fprint(out, "\nSkipped cases and failures\n")
	}
	for _, note := range r.Notes {
		fmt.Fprintf(out, "  %s\n", strings.ReplaceAll(note, "\n", "\n  "))
	}
	return out.Flush()
}

// widths returns the width of each column, in runes.
func (t table) widths() []int {
	widths := make([]int, len(t.header))
	for _, row := range append([][]string{t.header}, t.rows...) {
		for i, text := range row {
			widths[i] = max(widths[i], utf8.RuneCountInString(text))
		}
	}
	return widths
}

// formatRow formats a row, with numbers right-aligned and text left-aligned.
func formatRow(row []string, widths []int) string {
	var b strings.Builder
	for i, text := range row {
		padding := strings.Repeat(" ", widths[i]-utf8.RuneCountInString(text))
		if isNumeric(text) {
			b.WriteString(padding + text)
		} else {
			b.WriteString(text + padding)
		}
		b.WriteString("  ")
	}
	return strings.TrimRight(b.String(), " ")
}

func isNumeric(text string) bool {
	return text != "" && strings.ContainsRune("0123456789(-", rune(text[0]))
}

func (r *Report) formatVersions() string {
	var text []string
	for _, name := range slices.Sorted(maps.Keys(r.Versions)) {
		text = append(text, name+" "+r.Versions[name])
	}
	return strings.Join(text, ", ")
}

// Markdown writes all of the report's tables for a document.
func Markdown(w io.Writer, r *Report) error {
	out := bufio.NewWriter(w)
	fmt.Fprintf(out, "From one run of `%s` on %s, %s (it took %s).\n", r.Command, r.Start.Format("2 January 2006"),
		r.Machine.Describe(), Duration(float64(r.Elapsed)))
	fmt.Fprintf(out, "Versions: %s.\n\n", r.formatVersions())
	for _, line := range r.Setup {
		fmt.Fprintf(out, "- %s\n", line)
	}
	r.writeSections(out, r.tables())
	return out.Flush()
}

// writeSections writes a section of Markdown for each table that has rows, and one for the report's notes.
func (r *Report) writeSections(w io.Writer, tables []table) {
	for _, t := range tables {
		if len(t.rows) == 0 {
			continue
		}
		fmt.Fprintf(w, "\n### %s\n\n", t.title)
		if t.caption != "" {
			fmt.Fprintf(w, "%s\n\n", t.caption)
		}
		t.markdown(w)
	}
	if len(r.Notes) > 0 {
		fmt.Fprint(w, "\n### Skipped cases and failures\n\n")
	}
	for _, note := range r.Notes {
		first, _, _ := strings.Cut(note, "\n") // the process output appears only in the JSON
		fmt.Fprintf(w, "- %s\n", first)
	}
}

func (t table) markdown(w io.Writer) {
	fmt.Fprintf(w, "| %s |\n|%s\n", strings.Join(t.header, " | "), strings.Repeat("---|", len(t.header)))
	// The cells that name a row's workload come before its system, whose column has no heading.
	labels := 1 + slices.Index(t.header[1:], "")
	for i, row := range t.rows {
		if i > 0 && slices.Equal(row[:labels], t.rows[i-1][:labels]) {
			row = slices.Concat(make([]string, labels), row[labels:])
		}
		fmt.Fprintf(w, "| %s |\n", strings.Join(bold(row), " | "))
	}
}

// bold formats all cells of a row in bold if the row is about imdgo.
func bold(row []string) []string {
	if !slices.Contains(row, imdgoName) {
		return row
	}
	row = slices.Clone(row)
	for i, text := range row {
		if text != "" {
			row[i] = "**" + text + "**"
		}
	}
	return row
}
