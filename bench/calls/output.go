package main

import (
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"text/tabwriter"

	"github.com/inelpandzic/imdgo/bench/internal/report"
)

var columns = []string{"call/inputs/instances", "ratio", "CPU", "wall", "allocations", "floor", "its CPU",
	"its allocations"}

func (r result) cells() []string {
	ratio := report.Count(r.Ratio)
	wall := report.Duration(r.Imdgo.Wall)
	if r.ByWall {
		floor := r.FloorName + ", which waits " + report.Duration(r.Floor.Wall)
		return []string{r.Name, ratio, "", wall, "", floor, "", ""}
	}
	return []string{r.Name, ratio, report.Duration(r.Imdgo.CPU), wall, allocations(r.Imdgo),
		r.FloorName, report.Duration(r.Floor.CPU), allocations(r.Floor)}
}

func allocations(c cost) string { return strings.TrimSuffix(fmt.Sprintf("%.1f", c.Allocs), ".0") }

// worstMethods returns the first result of each of the first n methods, so that one method cannot fill the list.
func worstMethods(results []result, n int) (worst []result) {
	seen := map[string]bool{}
	for _, r := range results {
		method := r.row.methods()[0]
		if !seen[method] && len(worst) < n {
			worst = append(worst, r)
		}
		seen[method] = true
	}
	return worst
}

func printTable(out io.Writer, results []result) error {
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintln(w, strings.Join(columns, "\t"))
	for _, r := range results {
		fmt.Fprintln(w, strings.Join(r.cells(), "\t"))
	}
	return w.Flush()
}

func printJSON(out io.Writer, results []result) error {
	e := json.NewEncoder(out)
	e.SetIndent("", "\t")
	return e.Encode(results)
}
