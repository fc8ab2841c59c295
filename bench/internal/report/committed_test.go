package report

import (
	"os"
	"strings"
	"testing"
)

// These tests compare what the benchmark has written with the committed results. They are in this package because it
// builds in seconds, without the other caches.

func TestReadmeShowsTheResults(t *testing.T) {
	headlines := Headlines(readCommitted(t, "service.json"), readCommitted(t, "queries.json"),
		readCommitted(t, "numbers.json"))
	if strings.Contains(headlines, notMeasured) {
		t.Errorf("the committed results lack a figure:\n%s", headlines)
	}
	readme := readFile(t, "../../../README.md")
	if HeadlineBlock.Replace(readme, headlines) != readme {
		t.Error("the README's figures are outdated: run go run . -numbers -from numbers.json")
	}
}

func TestResultsPageShowsTheResults(t *testing.T) {
	page := readFile(t, "../../../docs/results.md")
	for name, block := range map[string]Block{
		"service.json": ServiceBlock, "faults.json": FaultBlock, "queries.json": QueryBlock, "numbers.json": MainBlock,
	} {
		if block.Replace(page, Summary(readCommitted(t, name))) != page {
			t.Errorf("the page does not show %s: see docs/benchmarks.md#run-the-benchmarks", name)
		}
	}
}

func TestChartShowsTheResults(t *testing.T) {
	var chart strings.Builder
	if err := SVG(&chart, readCommitted(t, "service.json")); err != nil {
		t.Fatal(err)
	}
	if chart.String() != readFile(t, "../../service.svg") {
		t.Error("the chart is outdated: run go run . -service-numbers -from service.json")
	}
}

func readCommitted(t *testing.T, name string) *Report {
	t.Helper()
	r, err := ReadFile("../../" + name)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func readFile(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}
