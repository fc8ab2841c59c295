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
	margin      = 24
	cachesLeft  = margin + 166 // the labels of the caches follow those of the workloads
	panelsLeft  = cachesLeft + 130
	panelWidth  = 150
	valueWidth  = 70 // the room for a number after the longest bar
	width       = panelsLeft + 4*panelWidth + margin
	groupsTop   = 116
	barHeight   = 14
	barStep     = 20 // vertical distance from one bar to the next
	groupHeight = 5*barStep + 16
)

const (
	chartTitle    = "HTTP requests to three instances that cache a database"
	chartSubtitle = "Shorter is better. otter is a local cache; rueidis adds a local cache to Redis. Compare bars " +
		"within a group."
)

// style gives the chart its own background, so that it is legible with any page theme.
const style = `
  .ground{fill:#fff;stroke:#d1d9e0} .rule{stroke:#d1d9e0} .text{fill:#1f2328} .soft{fill:#59636e} .peer{fill:#afb8c1} .ours{fill:#0969da}
  text{font-family:-apple-system,"Segoe UI","Noto Sans",Helvetica,Arial,sans-serif;font-size:13px} .h1{font-size:20px} .h2{font-size:15px} .h1,.h2,.strong{font-weight:600}
  @media (prefers-color-scheme:dark){.ground{fill:#0d1117;stroke:#3d444d} .rule{stroke:#3d444d} .text{fill:#f0f6fc} .soft{fill:#9198a1} .peer{fill:#59636e} .ours{fill:#4493f8}}
`

// A panel is one column of the chart.
type panel struct {
	title, unit     string
	value           func(name, cache string) (float64, bool)
	format          func(float64) string
	needsHotUpdates bool // see databaseWorkload.hasHotUpdates
}

func (r *Report) panels() []panel {
	median := func(m Metric) func(name, cache string) (float64, bool) {
		return func(name, cache string) (float64, bool) { return r.Lookup(name, cache, m) }
	}
	return []panel{
		{"Reads", "mean latency", median(Mean), milliseconds, false},
		{"Stale reads", "per 1,000 reads", r.stalePerThousand, countOrZero, true},
		{"Queries", "per 1,000 reads", median(QueriesPerRead), countOrZero, false},
		{"Updates", "mean latency", median(UpdateTime), milliseconds, false},
	}
}

// SVG draws a bar chart of the service with a database: a row per workload, and a panel per metric.
func SVG(w io.Writer, r *Report) error {
	height := groupsTop + len(chartWorkloads)*groupHeight + 8
	out := bufio.NewWriter(w)
	fmt.Fprintf(out, `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 %d %d" width="%[1]d" height="%[2]d" `+
		`role="img">`+"\n<title>%s</title>\n<style>%s</style>\n", width, height, chartTitle, style)
	fmt.Fprintf(out, `<rect class="ground" x="0.5" y="0.5" width="%d" height="%d" rx="10"/>`+"\n", width-1, height-1)
	label(out, margin, 38, "h1 text", chartTitle)
	label(out, margin, 59, "soft", chartSubtitle)
	panels := r.panels()
	for i, p := range panels {
		label(out, panelsLeft+i*panelWidth, groupsTop-26, "h2 text", p.title)
		label(out, panelsLeft+i*panelWidth, groupsTop-9, "soft", p.unit)
	}
	for row, workload := range chartWorkloads {
		y := groupsTop + row*groupHeight
		fmt.Fprintf(out, `<path class="rule" d="M%d %d.5h%d"/>`+"\n", margin, y, width-2*margin)
		top := y + 10
		drawLabels(out, workload, top)
		for i, p := range panels {
			p.drawBars(out, workload, panelsLeft+i*panelWidth, top)
		}
	}
	fmt.Fprintln(out, "</svg>")
	return out.Flush()
}

// baseline returns the y coordinate of the text beside the bar with the given index.
func baseline(top, index int) int { return top + index*barStep + barHeight - 2 }

// classesOf returns the CSS classes of a cache's bar and text.
func classesOf(cache string) (bar, text string) {
	if cache == imdgoName {
		return "ours", "ours strong"
	}
	return "peer", "text"
}

// drawLabels names the workload and the caches of a row.
func drawLabels(w io.Writer, workload databaseWorkload, top int) {
	class := "text strong"
	for i, line := range strings.Split(workload.label, ", ") {
		label(w, margin, baseline(top, i), class, line)
		class = "soft"
	}
	for i, cache := range databaseCaches {
		_, textClass := classesOf(cache.name)
		label(w, cachesLeft, baseline(top, i), textClass, cache.label)
	}
}

// scale returns the value whose bar would fill the panel in the named case.
func (p panel) scale(name string) (longest float64) {
	for _, cache := range databaseCaches {
		v, _ := p.value(name, cache.name)
		longest = max(longest, v)
	}
	return longest
}

// drawBars draws a bar for each cache that was measured in a workload.
func (p panel) drawBars(w io.Writer, workload databaseWorkload, x, top int) {
	if p.needsHotUpdates && !workload.hasHotUpdates {
		label(w, x, baseline(top, 0), "soft", "Too few reads follow")
		label(w, x, baseline(top, 1), "soft", "an update to tell.")
		return
	}
	longest := p.scale(workload.name)
	for i, cache := range databaseCaches {
		barClass, textClass := classesOf(cache.name)
		v, ok := p.value(workload.name, cache.name)
		if !ok {
			label(w, x, baseline(top, i), "soft", notMeasured)
			continue
		}
		textLeft := x
		if v > 0 {
			length := max(1, int(v/longest*(panelWidth-valueWidth)+0.5))
			fmt.Fprintf(w, `<rect class="%s" x="%d" y="%d" width="%d" height="%d" rx="2"/>`+"\n", barClass, x,
				top+i*barStep, length, barHeight)
			textLeft += length + 6
		}
		label(w, textLeft, baseline(top, i), textClass, p.format(v))
	}
}

// label draws text at (x, y), with the given CSS class.
func label(w io.Writer, x, y int, class, text string) {
	var escaped strings.Builder
	_ = xml.EscapeText(&escaped, []byte(text)) // writing to a strings.Builder cannot fail
	fmt.Fprintf(w, `<text x="%d" y="%d" class="%s">%s</text>`+"\n", x, y, class, &escaped)
}
