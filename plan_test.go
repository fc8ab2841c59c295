package imdgo_test

import (
	"bytes"
	"log/slog"
	"math"
	"runtime/debug"
	"strings"
	"testing"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/internal/raft/group"
)

// A fifth of a memory budget is for decoded values. An eighth of the rest is for the log, at least
// 2 MiB. The log is trimmed at a third of its share.
func TestBudgetIsDivided(t *testing.T) {
	const mib = 1 << 20
	tests := []struct {
		name                string
		total               int64
		durable             bool
		decoded, log, limit int64 // the rest is for entries
	}{
		{name: "the minimum", total: 5 * mib / 4, decoded: mib / 4, log: mib / 2, limit: mib / 6},
		{name: "at least 2 MiB for the log", total: 10 * mib, decoded: 2 * mib, log: 2 * mib, limit: 2 * mib / 3},
		{name: "an eighth for the log", total: 80 * mib, decoded: 16 * mib, log: 8 * mib, limit: 8 * mib / 3},
		{name: "much memory", total: 80 << 30, decoded: 16 << 30, log: 8 << 30, limit: 64 * mib},
		{name: "a log on disk", total: 80 * mib, durable: true, decoded: 16 * mib, log: 8 * mib, limit: 56 * mib},
		{name: "a large log on disk", total: 800 * mib, durable: true, decoded: 160 * mib, log: 80 * mib,
			limit: 64 * mib},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			got := group.NewBudget(test.total, true, test.durable)
			want := group.Budget{
				Entries:  test.total - test.decoded - test.log,
				Log:      test.log,
				LogLimit: test.limit,
				Decoded:  test.decoded,
				Explicit: true,
			}
			if got != want {
				t.Errorf("got %+v, want %+v", got, want)
			}
		})
	}
}

// New warns if the heap may outgrow the machine or GOMEMLIMIT with the settings of the garbage
// collector. Otherwise New does not warn.
func TestNewWarnsIfMemoryBudgetMayNotHold(t *testing.T) {
	const gib = 1 << 30
	tests := []struct {
		name     string
		opts     []imdgo.Option
		memLimit int64
		percent  int    // GOGC; -1: off
		reason   string // in the warning; "": no warning
	}{
		{"the default", nil, math.MaxInt64, 100, ""},
		{"33 % of the machine", []imdgo.Option{imdgo.WithMemoryPercent(33)}, math.MaxInt64, 100, ""},
		{"70 % of the machine", []imdgo.Option{imdgo.WithMemoryPercent(70)}, math.MaxInt64, 100, "set GOMEMLIMIT"},
		{"95 % of the machine", []imdgo.Option{imdgo.WithMemoryPercent(95)}, math.MaxInt64, 100, "it needs"},
		{"50 % of GOMEMLIMIT", []imdgo.Option{imdgo.WithMemoryPercent(50)}, gib, 100, ""},
		{"95 % of GOMEMLIMIT", []imdgo.Option{imdgo.WithMemoryPercent(95)}, gib, 100, "it needs"},
		{"bytes that fit into GOMEMLIMIT", []imdgo.Option{imdgo.WithMemoryBytes(600 << 20)}, gib, 100, ""},
		{"bytes that do not fit into GOMEMLIMIT", []imdgo.Option{imdgo.WithMemoryBytes(950 << 20)}, gib, 100,
			"GOMEMLIMIT"},
		{"no garbage collection", nil, math.MaxInt64, -1, "GOGC is off"},
	}
	limit, percent := debug.SetMemoryLimit(-1), debug.SetGCPercent(100)
	t.Cleanup(func() {
		debug.SetMemoryLimit(limit)
		debug.SetGCPercent(percent)
	})
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			debug.SetMemoryLimit(test.memLimit)
			debug.SetGCPercent(test.percent)
			var log bytes.Buffer
			c, err := imdgo.New(append(test.opts,
				imdgo.WithLogger(slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelWarn}))))...)
			ok(t, err)
			ok(t, c.Close()) // nothing writes to the log after that
			const warning = "the memory budget may not hold"
			if got := log.String(); test.reason == "" && strings.Contains(got, warning) ||
				test.reason != "" && (!strings.Contains(got, warning) || !strings.Contains(got, test.reason)) {
				t.Errorf("the log is %q, want a warning with the reason %q", got, test.reason)
			}
		})
	}
}
