package main

import (
	"encoding/json"
	"fmt"
	"io"
	"os"
	"strings"
	"text/tabwriter"

	"github.com/inelpandzic/imdgo/bench/internal/report"
)

// block marks the place of the published rows.
const block report.Block = "<!-- call results: written by the benchmark -->"

// published is the number of rows in the block.
const published = 20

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

// describe returns what a reader needs to repeat a run. Call it first, because it includes the machine's load.
func describe(s settings) string {
	command := fmt.Sprintf("go -C bench run ./calls -seed %d -rounds %d -time %v", s.seed, s.rounds, s.time)
	return fmt.Sprintf("Measured at commit %s with `%s`.\nMachine: %s.",
		report.Revision(), command, report.ThisMachine().Describe())
}

// publish writes the worst results into the block of a document.
func publish(path, caption string, results []result) error {
	document, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	if !block.IsIn(string(document)) {
		return fmt.Errorf("%s lacks the lines %s and %s", path, block, report.EndMarker)
	}
	worst := worstMethods(results, published)
	var text strings.Builder
	fmt.Fprintf(&text, "Of %d rows, this is the worst one of each of the %d worst methods.\n%s\n\n", len(results),
		len(worst), caption)
	fmt.Fprintf(&text, "| %s |\n|---|--:|--:|--:|--:|---|--:|--:|\n", strings.Join(columns, " | "))
	for _, r := range worst {
		fmt.Fprintf(&text, "| %s |\n", strings.Join(r.cells(), " | "))
	}
	return os.WriteFile(path, []byte(block.Replace(string(document), text.String())), 0o644)
}
