package memlimit_test

import (
	"errors"
	"math"
	"strings"
	"testing"

	"github.com/inelpandzic/imdgo/internal/config/memlimit"
)

const mib = 1 << 20

// source returns a source with this limit.
func source(bytes int64) func() (int64, error) {
	return func() (int64, error) { return bytes, nil }
}

var errPermission = errors.New("no permission")

func failingSource() (int64, error) { return 0, errPermission }

func TestSmallestLimit(t *testing.T) {
	tests := []struct {
		name                string
		goMem, cgroup, host func() (int64, error)
		want                memlimit.Limit
	}{
		{"only the machine has a limit", source(0), source(0), source(8 << 30), memlimit.Limit{
			Bytes:  8 << 30,
			Source: "machine",
		}},
		{"cgroup below machine", source(0), source(512 * mib), source(8 << 30), memlimit.Limit{
			Bytes:  512 * mib,
			Source: "cgroup",
		}},
		{"cgroup above machine", source(0), source(1 << 40), source(8 << 30), memlimit.Limit{
			Bytes:  8 << 30,
			Source: "machine",
		}},
		{"GOMEMLIMIT below cgroup", source(450 * mib), source(512 * mib), source(8 << 30), memlimit.Limit{
			Bytes:  450 * mib,
			Source: "GOMEMLIMIT",
		}},
		{"GOMEMLIMIT above cgroup", source(600 * mib), source(512 * mib), source(8 << 30), memlimit.Limit{
			Bytes:  512 * mib,
			Source: "cgroup",
		}},
		{"equal limits", source(512 * mib), source(512 * mib), source(512 * mib), memlimit.Limit{
			Bytes:  512 * mib,
			Source: "cgroup",
		}},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			got, err := memlimit.Sources{GoMemLimit: test.goMem, Cgroup: test.cgroup, Machine: test.host}.Read()
			if err != nil || got != test.want {
				t.Errorf("got %v, %v, want %v", got, err, test.want)
			}
		})
	}
}

func TestFailingSourcesLeaveTheOtherLimit(t *testing.T) {
	got, err := memlimit.Sources{GoMemLimit: failingSource, Cgroup: source(512 * mib), Machine: failingSource}.Read()
	want := memlimit.Limit{Bytes: 512 * mib, Source: "cgroup"}
	if got != want || !errors.Is(err, errPermission) {
		t.Errorf("got %v, %v, want %v and the error of the other sources", got, err, want)
	}
}

func TestNoMemoryLimitFound(t *testing.T) {
	if got, err := (memlimit.Sources{
		GoMemLimit: source(0),
		Cgroup:     source(0),
		Machine:    source(0),
	}).Read(); err == nil {
		t.Errorf("got limit %v without any source, want an error", got)
	}
	_, err := memlimit.Sources{GoMemLimit: source(0), Cgroup: failingSource, Machine: failingSource}.Read()
	if !errors.Is(err, errPermission) || !strings.Contains(err.Error(), "of the cgroup") ||
		!strings.Contains(err.Error(), "of the machine") {
		t.Errorf("got error %v, want the errors of the cgroup and of the machine", err)
	}
}

// Any machine that can run this test has at least 64 MiB.
func TestSystemReadsLimits(t *testing.T) {
	limit, err := memlimit.System.Read()
	if limit.Bytes < 64*mib || limit.Bytes == math.MaxInt64 || int64(int(limit.Bytes)) != limit.Bytes {
		t.Errorf("got limit %v, error %v, want at least 64 MiB", limit, err)
	}
	if gc := memlimit.ReadGC(); gc.Percent <= 0 || gc.MemLimit <= 0 {
		t.Errorf("got settings %+v, want positive values", gc)
	}
}

func TestWarningIfLiveHeapDoesNotFit(t *testing.T) {
	const none = math.MaxInt64
	const live = 1000 * mib
	tests := []struct {
		name    string
		gc      memlimit.GC
		process int64
		want    string // a substring of the warning, or "" for none
	}{
		{"budget is a fifth of the memory", memlimit.GC{Percent: 100, MemLimit: none}, 5 * live, ""},
		{"heap can double", memlimit.GC{Percent: 100, MemLimit: none}, 2 * live, ""},
		{"heap cannot double", memlimit.GC{Percent: 100, MemLimit: none}, 2*live - 1, "GOGC=100"},
		{"heap cannot double, smaller GOGC", memlimit.GC{Percent: 50, MemLimit: none}, 2*live - 1, ""},
		{"live heap cannot double", memlimit.GC{Percent: 100, MemLimit: none, Live: 3 * live}, 5 * live, "GOGC=100"},
		{"memory large enough", memlimit.GC{Percent: 100, MemLimit: live}, memlimit.Required(live), ""},
		{"memory too small", memlimit.GC{Percent: 100, MemLimit: live}, memlimit.Required(live) - 1,
			"the budget needs"},
		{"GOMEMLIMIT at the container's limit", memlimit.GC{Percent: 100, MemLimit: 2 * live}, 2 * live,
			"GOMEMLIMIT is 2000 MiB"},
		{"automatic limit after a resize that another cache has noticed",
			memlimit.GC{Percent: 100, MemLimit: 4 * live, IsAutomatic: true}, 2 * live, ""},
		{"live heap at three quarters of the soft limit",
			memlimit.GC{Percent: 100, MemLimit: 4 * live, Live: 3 * live}, 5 * live, ""},
		{"live heap above that", memlimit.GC{Percent: 100, MemLimit: 4 * live, Live: 3*live + 1}, 5 * live,
			"keep 3000 MiB alive, of the 4000 MiB"},
		{"GOGC off, with GOMEMLIMIT", memlimit.GC{Percent: none, MemLimit: live}, memlimit.Required(live), ""},
		{"GOGC off, without GOMEMLIMIT", memlimit.GC{Percent: none, MemLimit: none}, 100 * live, "GOGC is off"},
		{"budget is all memory", memlimit.GC{Percent: 100, MemLimit: none}, live, "the budget needs"},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			got := test.gc.Warning(live, memlimit.Limit{Bytes: test.process, Source: "cgroup"})
			if test.want == "" && got != "" || !strings.Contains(got, test.want) {
				t.Errorf("got warning %q, want %q in it", got, test.want)
			}
		})
	}
}
