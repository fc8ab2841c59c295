package report

import (
	"fmt"
	"math"
	"strings"
)

// Duration formats nanoseconds with three significant digits.
func Duration(ns float64) string {
	switch {
	case ns == 0:
		return "0"
	case ns < 999.5:
		return threeDigits(ns) + " ns"
	case ns < 999.5e3:
		return threeDigits(ns/1e3) + " µs"
	case ns < 999.5e6:
		return threeDigits(ns/1e6) + " ms"
	}
	return threeDigits(ns/1e9) + " s"
}

// milliseconds formats nanoseconds in one unit, for figures that stand side by side.
func milliseconds(ns float64) string { return threeDigits(ns/1e6) + " ms" }

func threeDigits(v float64) string {
	switch {
	case v < 9.995:
		return fmt.Sprintf("%.2f", v)
	case v < 99.95:
		return fmt.Sprintf("%.1f", v)
	}
	return fmt.Sprintf("%.0f", v)
}

// Count formats v with three significant digits and thousands separators.
func Count(v float64) string {
	if v < 1000 {
		return threeDigits(v)
	}
	digits := math.Floor(math.Log10(v)) - 2
	unit := math.Pow(10, digits)
	return formatInt(math.Round(v/unit) * unit)
}

// countOrZero is like [Count], but writes zero without decimals, which sets it apart from a small fraction.
func countOrZero(v float64) string {
	if v == 0 {
		return "0"
	}
	return Count(v)
}

// formatInt formats v as an integer with thousands separators.
func formatInt(v float64) string {
	if v < 0 {
		return "-" + formatInt(-v)
	}
	text := fmt.Sprintf("%.0f", v)
	for i := len(text) - 3; i > 0; i -= 3 {
		text = text[:i] + "," + text[i:]
	}
	return text
}

// Format formats a value of this metric.
func (m Metric) Format(v float64) string {
	switch m {
	case P50, P99, Max, CPUPerOp, Time, CollectorPerOp, Mean, QueryTime, UpdateTime, LongestStale, LongestUpdate:
		return Duration(v)
	case HeapBytes, RSSBytes, LogBytes:
		return fmt.Sprintf("%.0f B", v)
	case Resident, LiveHeap:
		return formatInt(v/(1<<20)) + " MiB"
	case Collections, Queries, TotalQueries, PeakQueries, WrongReads, ExtraQueries, Reads, StaleReads, Retries:
		return formatInt(v)
	case CorePercent:
		return fmt.Sprintf("%.2f %%", v)
	case BusyPercent:
		return fmt.Sprintf("%.0f %%", v)
	case Allocs:
		return strings.TrimSuffix(fmt.Sprintf("%.2f", v), ".00")
	}
	return Count(v)
}
