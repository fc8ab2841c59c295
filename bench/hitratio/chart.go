package main

import (
	"cmp"
	"fmt"
	"html"
	"slices"
	"strings"
)

// Chart dimensions, in pixels.
const (
	chartWidth     = 720
	chartLeft      = 110 // x coordinate at which the bars start
	chartRight     = 60  // space for the value labels
	chartTop       = 64  // y coordinate of the first bar
	chartRowHeight = 34  // height of one policy's row, which holds two bars
	chartBarHeight = 11  // height of a bar
)

// These colors are legible on both light and dark backgrounds.
const (
	textColor        = "#7a828e"
	imdgoColor       = "#2f81d7"
	peerColor        = "#8c96a3"
	generatedOpacity = "0.5"
)

// chart returns an SVG bar chart of each policy's mean hits relative to the optimum, on real and on
// generated traces, best first.
func (r *report) chart() string {
	kinds := slices.Clone(r.kinds)
	slices.SortStableFunc(kinds, func(a, b kind) int { return cmp.Compare(r.rank(b), r.rank(a)) })

	var b strings.Builder
	height := chartTop + chartRowHeight*len(kinds) + 12
	fmt.Fprintf(&b,
		`<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 %d %d" width="%d" height="%d" `+
			`font-family="system-ui, sans-serif" font-size="13" fill="%s">`+"\n",
		chartWidth, height, chartWidth, height, textColor)
	fmt.Fprintf(&b,
		`<text x="0" y="16" font-size="15" font-weight="600">Hits as a share of Belady's optimum</text>`+"\n")
	fmt.Fprintf(&b, `<rect x="0" y="29" width="%d" height="%d" fill="%s"/><text x="16" y="39">real traces</text>`+"\n",
		chartBarHeight, chartBarHeight, peerColor)
	fmt.Fprintf(&b,
		`<rect x="110" y="29" width="%d" height="%d" fill="%s" opacity="%s"/>`+
			`<text x="126" y="39">generated workloads</text>`+"\n",
		chartBarHeight, chartBarHeight, peerColor, generatedOpacity)
	for i, k := range kinds {
		y := chartTop + i*chartRowHeight
		color := peerColor
		if k.isImdgo {
			color = imdgoColor
		}
		fmt.Fprintf(&b, `<text x="%d" y="%d" text-anchor="end">%s</text>`+"\n", chartLeft-8, y+chartBarHeight+4,
			html.EscapeString(k.name))
		for n, real := range []bool{true, false} {
			results := r.filter(func(res result) bool { return res.Real == real && res.Policy == k.name })
			if len(results) == 0 {
				continue
			}
			_, share := mean(results)
			opacity := "1"
			if !real {
				opacity = generatedOpacity
			}
			at := y + n*(chartBarHeight+2)
			width := share * (chartWidth - chartLeft - chartRight)
			fmt.Fprintf(&b, `<rect x="%d" y="%d" width="%.1f" height="%d" fill="%s" opacity="%s"/>`, chartLeft, at,
				width, chartBarHeight, color, opacity)
			fmt.Fprintf(&b, `<text x="%.1f" y="%d" font-size="11">%.1f %%</text>`+"\n", chartLeft+width+5,
				at+chartBarHeight-1, 100*share)
		}
	}
	b.WriteString("</svg>\n")
	return b.String()
}

// rank returns the sort key of a policy's bars: its share of the optimum on real traces, or on all traces
// if there are no real ones.
func (r *report) rank(k kind) float64 {
	results := filterPolicy(r.filter(func(res result) bool { return res.Real }), k.name)
	if len(results) == 0 {
		results = filterPolicy(r.results, k.name)
	}
	_, share := mean(results)
	return share
}
