package main

import (
	"bytes"
	"errors"
	"fmt"
	"image/color"
	"os"
	"strings"
	"time"

	"gonum.org/v1/plot"
	"gonum.org/v1/plot/plotter"
	"gonum.org/v1/plot/vg"
	"gonum.org/v1/plot/vg/draw"
	"gonum.org/v1/plot/vg/vgsvg"
)

const plotFile = "endurance.svg"

// These colors are legible on both light and dark backgrounds.
var (
	gray    = color.NRGBA{0x7a, 0x82, 0x8e, 0xff}
	palette = [3]color.NRGBA{{0x2f, 0x81, 0xd7, 0xff}, {0xd9, 0x82, 0x1f, 0xff}, {0x2d, 0xa4, 0x6e, 0xff}}
	// restartColors is indexed by restart.Killed.
	restartColors = map[bool]color.NRGBA{false: {0x7a, 0x82, 0x8e, 0xb0}, true: {0xe5, 0x48, 0x4d, 0xb0}}
)

// plot draws one panel each for memory, goroutines, any data directories, and the classes of calls.
func (r *results) plot(path string) error {
	if len(r.rows) == 0 {
		return errors.New("no samples to plot")
	}
	memory := r.newPanel("Resident memory in MiB, with the default GOGC and without mapped logs")
	goroutines := r.newPanel("Goroutines, including calls in flight")
	disk := r.newPanel("Data directory in MiB")
	for i := range nodes {
		name := fmt.Sprint("node ", i)
		memory.line(name, palette[i], func(w row) float64 { return float64(w.RSS[i] >> 20) })
		goroutines.line(name, palette[i], func(w row) float64 { return float64(w.Goroutines[i]) })
		disk.line(name, palette[i], func(w row) float64 { return float64(w.Disk[i] >> 20) })
	}
	memory.line("limit", gray, func(row) float64 { return float64(r.residentLimit() >> 20) }, 1, 2)
	memory.line("budget", gray, func(row) float64 { return float64(r.Budget >> 20) }, 5, 3)
	memory.Y.Min = 0
	goroutines.Y.Min = 0
	disk.Y.Min = 0
	panels := []*panel{memory, goroutines}
	if r.Total.Disk[0] > 0 {
		panels = append(panels, disk)
	}
	for class, name := range classNames {
		p := r.newPanel("Latency of " + name)
		p.line("max", palette[2], func(w row) float64 { return float64(w.Worst[class]) })
		p.line("p99", palette[1], func(w row) float64 { return float64(w.P99[class]) })
		p.line("p50", palette[0], func(w row) float64 { return float64(w.P50[class]) })
		p.useLatencyScale()
		panels = append(panels, p)
	}
	panels[len(panels)-1].X.Label.Text = "Minutes. Vertical lines mark restarts: gray with Close, red after a kill."

	const legendWidth = 66
	var grid [][]*plot.Plot
	for _, p := range panels {
		p.markRestarts()
		p.Legend.XOffs = legendWidth
		grid = append(grid, []*plot.Plot{p.Plot})
	}
	canvas := vgsvg.New(620, 720)
	tiles := draw.Tiles{Rows: len(grid), Cols: 1, PadY: 10, PadTop: 4, PadLeft: 8, PadRight: legendWidth}
	for i, cells := range plot.Align(grid, tiles, draw.New(canvas)) {
		panels[i].Draw(cells[0])
	}
	var svg bytes.Buffer
	if _, err := canvas.WriteTo(&svg); err != nil {
		return err
	}
	// Few browsers have Liberation Sans, and Arial has the same metrics.
	portable := strings.ReplaceAll(svg.String(), "Liberation Sans", "Arial,sans-serif")
	return os.WriteFile(path, []byte(portable), 0o644)
}

type panel struct {
	*plot.Plot
	results *results
}

func (r *results) newPanel(title string) *panel {
	p := plot.New()
	p.Title.Text = title
	p.BackgroundColor = nil
	p.Legend.Top = true
	p.Legend.Padding = 3
	p.X.Min = 0
	for _, style := range []*draw.TextStyle{&p.Title.TextStyle, &p.Legend.TextStyle, &p.X.Label.TextStyle,
		&p.X.Tick.Label, &p.Y.Tick.Label} {
		style.Color = gray
		style.Font.Variant = "Sans"
		style.Font.Size = 10
	}
	for _, axis := range []*plot.Axis{&p.X, &p.Y} {
		axis.Color = gray
		axis.Tick.Color = gray
	}
	return &panel{p, r}
}

// line draws a value of the rows, except where it is 0.
func (p *panel) line(name string, c color.Color, value func(row) float64, dashes ...vg.Length) {
	l := &plotter.Line{Color: c, Width: 1, Dashes: dashes}
	for _, w := range p.results.rows {
		if value(w) > 0 {
			l.XYs = append(l.XYs, plotter.XY{X: w.Seconds / 60, Y: value(w)})
		}
	}
	p.Add(l)
	p.Legend.Add(name, l)
}

// useLatencyScale makes the vertical axis logarithmic, and extends it to whole decades of nanoseconds.
func (p *panel) useLatencyScale() {
	var ticks plot.ConstantTicks
	for d := time.Nanosecond; float64(d) < p.Y.Max*10; d *= 10 {
		if float64(d) > p.Y.Min/10 {
			ticks = append(ticks, plot.Tick{Value: float64(d), Label: d.String()})
		}
	}
	if len(ticks) == 0 {
		return // the run stopped before any call
	}
	p.Y.Scale = plot.LogScale{}
	p.Y.Tick.Marker = ticks
	p.Y.Min = ticks[0].Value
	p.Y.Max = ticks[len(ticks)-1].Value
}

func (p *panel) markRestarts() {
	for _, r := range p.results.Restarts {
		p.Add(&plotter.Line{
			XYs:   plotter.XYs{{X: r.Seconds / 60, Y: p.Y.Min}, {X: r.Seconds / 60, Y: p.Y.Max}},
			Color: restartColors[r.Killed], Width: 0.5,
		})
	}
}
