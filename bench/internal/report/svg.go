package report

import (
	"bufio"
	"encoding/xml"
	"fmt"
	"io"
	"strings"
)

// Chart dimensions, in SVG user units.
const (
	margin      = 28
	gap         = 32 // between the panels
	panelWidth  = 240
	panelTop    = 108
	width       = 2*margin + 3*panelWidth + 2*gap
	height      = 340
	labelWidth  = 56
	valueWidth  = 32
	barHeight   = 18
	barStep     = 23 // vertical distance from one bar to the next
	groupHeight = 84 // height of the bars and heading for one number of instances
)

// style gives the chart its own background, so that it is legible with any page theme.
const style = `
  .ground{fill:#fff;stroke:#d1d9e0} .rule{stroke:#d1d9e0} .text{fill:#1f2328} .soft{fill:#59636e} .peer{fill:#afb8c1} .ours{fill:#0969da}
  text{font-family:-apple-system,"Segoe UI","Noto Sans",Helvetica,Arial,sans-serif;font-size:13px} .h1{font-size:20px} .h2{font-size:15px} .h1,.h2,.strong{font-weight:600}
  @media (prefers-color-scheme:dark){.ground{fill:#0d1117;stroke:#3d444d} .rule{stroke:#3d444d} .text{fill:#f0f6fc} .soft{fill:#9198a1} .peer{fill:#59636e} .ours{fill:#4493f8}}
`

// SVG draws a bar chart of the database query counts, with one panel per workload. All bars have the same scale.
func SVG(w io.Writer, r *Report) error {
	out := bufio.NewWriter(w)
	fmt.Fprintf(out, `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 %d %d" width="%[1]d" height="%[2]d" `+
		`role="img">`+"\n<title>%s</title>\n<style>%s</style>\n", width, height, queriesTitle, style)
	fmt.Fprintf(out, `<rect class="ground" x="0.5" y="0.5" width="%d" height="%d" rx="10"/>`+"\n", width-1, height-1)
	label(out, margin, 42, "h1 text", queriesTitle)
	label(out, margin, 64, "soft", "imdgo compared with one otter cache per instance. Fewer is better.")
	longest := 1.0
	for _, f := range r.Results {
		if f.Metric == Queries {
			longest = max(longest, f.Median)
		}
	}
	for i, workload := range queryWorkloads {
		r.drawPanel(out, workload, margin+i*(panelWidth+gap), (panelWidth-labelWidth-valueWidth)/longest)
	}
	fmt.Fprintln(out, "</svg>")
	return out.Flush()
}

// drawPanel draws a group of bars for each number of instances. scale is the length of a bar per query.
func (r *Report) drawPanel(w io.Writer, workload queryWorkload, x int, scale float64) {
	label(w, x, panelTop, "h2 text", workload.title)
	label(w, x, panelTop+20, "soft", workload.caption)
	fmt.Fprintf(w, `<path class="rule" d="M%d %d.5h%d"/>`+"\n", x, panelTop+32, panelWidth)
	for group, name := range r.cases(workload.prefix) {
		top := panelTop + 60 + group*groupHeight
		label(w, x, top, "soft", strings.TrimPrefix(name, workload.prefix)+" instances")
		for i, cache := range []string{imdgoName, "otter"} {
			count, ok := r.Lookup(name, cache, Queries)
			if !ok {
				continue
			}
			barClass := "peer"
			textClass := "text"
			if cache == imdgoName {
				barClass = "ours"
				textClass = "ours strong"
			}
			y := top + 10 + i*barStep
			length := max(1, int(count*scale+0.5))
			label(w, x, y+14, textClass, cache)
			fmt.Fprintf(w, `<rect class="%s" x="%d" y="%d" width="%d" height="%d" rx="2"/>`+"\n", barClass,
				x+labelWidth, y, length, barHeight)
			label(w, x+labelWidth+length+6, y+14, textClass, Queries.Format(count))
		}
	}
}

// label draws text at (x, y), with the given CSS class.
func label(w io.Writer, x, y int, class, text string) {
	var escaped strings.Builder
	_ = xml.EscapeText(&escaped, []byte(text)) // writing to a strings.Builder cannot fail
	fmt.Fprintf(w, `<text x="%d" y="%d" class="%s">%s</text>`+"\n", x, y, class, &escaped)
}
