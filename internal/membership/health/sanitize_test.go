package health

import (
	"cmp"
	"encoding/json"
	"errors"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/vmihailenco/msgpack/v5"

	"github.com/inelpandzic/imdgo/internal/status/history"
	"github.com/inelpandzic/imdgo/internal/telemetry/eventlog"
	"github.com/inelpandzic/imdgo/internal/testutil/golden"
)

// hostileReports returns reports that no correct node would send.
func hostileReports() []Report {
	extreme := Rates{math.Inf(1), math.Inf(-1), math.NaN(), math.MaxFloat64, -math.MaxFloat64, math.NaN(),
		math.Inf(1)}
	return []Report{
		{Zone: "\xff", Stats: &Stats{Rates: extreme, Latency: []uint64{math.MaxUint64},
			LoadLatency: []uint64{math.MaxUint64}, Maps: map[string]Map{"\xff": {Rates: extreme}}}},
		{Events: []eventlog.Event{{At: time.Unix(math.MinInt64, 0)},
			{At: time.Date(10_000, 1, 1, 0, 0, 0, 0, time.UTC), Text: "\xff"}}},
		{Stats: &Stats{Maps: map[string]Map{strings.Repeat("m", maxMapBytes): {}, "a": {}}}},
	}
}

// checkBounded checks that the sum of two such reports can be rendered as JSON and charted.
func checkBounded(t *testing.T, r *Report) {
	t.Helper()
	r.Stats = cmp.Or(r.Stats, new(Stats))
	for _, m := range r.Stats.Maps {
		r.Stats.Rates.Add(m.Rates)
	}
	r.Stats.Rates.Add(r.Stats.Rates)
	if _, err := json.Marshal(r); err != nil {
		t.Error(err)
	}
	if n := float64(float32(r.Stats.Rates.Writes)); math.IsInf(n, 0) {
		t.Error("the rate is infinite in the history")
	}
	var h history.History
	h.Add(time.Now(), []history.Value{{Number: r.Stats.Rates.Hits}})
	if _, err := json.Marshal(h.Read(time.Now().Add(-time.Minute), time.Now(), time.Second)); err != nil {
		t.Error(err)
	}
}

func TestReportsAreBoundedOnArrival(t *testing.T) {
	for i, r := range hostileReports() {
		b, err := msgpack.Marshal(&r)
		if err != nil {
			t.Fatal(err)
		}
		var got Report
		if err := decode(b, &got); err != nil {
			t.Fatalf("report %d: %v", i, err)
		}
		checkBounded(t, &got)
		for _, n := range slices.Concat(got.Stats.Latency, got.Stats.LoadLatency) {
			if n > maxBucketCount {
				t.Errorf("report %d has a bucket of %d, whose sums may overflow", i, n)
			}
		}
		if len(got.Stats.Maps) > 1 {
			t.Errorf("report %d has %d maps, which exceed the size limit", i, len(got.Stats.Maps))
		}
	}
}

// FuzzReport decodes reports and report requests.
func FuzzReport(f *testing.F) {
	for _, r := range hostileReports() {
		b, err := msgpack.Marshal(&r)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(b)
	}
	for _, seed := range golden.Payloads(f) {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		var r Report
		if decode(b, &r) == nil {
			checkBounded(t, &r)
		}
		var a reportRequest
		if decode(b, &a) == nil {
			if _, err := json.Marshal(&a); err != nil {
				t.Error(err)
			}
		}
	})
}

func TestReplicaStatsAreBounded(t *testing.T) {
	b, _ := msgpack.Marshal(&Report{Zone: "a\nb",
		Partitions: ReplicaStats{Budget: -1, Replicas: slices.Repeat([]Replica{{Used: -1, Entries: -1}}, 100)}})
	var r Report
	if err := decode(b, &r); err != nil || r.Zone != "a.b" || r.Partitions.Budget != 0 ||
		!slices.Equal(r.Partitions.Replicas, make([]Replica, MaxPartitions)) {
		t.Errorf("decoded report = %+v, %v; want sanitized zone, budget and replicas", r, err)
	}
}

func TestStatesAreSanitized(t *testing.T) {
	state := "\x1b[2J" + strings.Repeat("x", 1<<16)
	var r Report
	var q reportRequest
	report, _ := msgpack.Marshal(&Report{State: state})
	request, _ := msgpack.Marshal(&reportRequest{Table: &tableRecord{Members: []memberRecord{{State: state}}}})
	if err := errors.Join(decode(report, &r), decode(request, &q)); err != nil {
		t.Fatal(err)
	}
	for _, got := range []string{r.State, q.Table.Members[0].State} {
		if !strings.HasPrefix(got, ".[2J") || len(got) >= 1<<16 {
			t.Errorf("state = %.10q (%d bytes), want it printable and truncated", got, len(got))
		}
	}
}

func TestAliasesAreBoundedAndPrintable(t *testing.T) {
	sent, want := slices.Repeat([]string{"a\nb"}, 100), slices.Repeat([]string{"a.b"}, maxAliases)
	b, _ := msgpack.Marshal(map[string]any{"aliases": sent})
	var report Report
	if err := decode(b, &report); err != nil || !slices.Equal(report.Aliases, want) {
		t.Errorf("aliases in a report = %q, %v; want %q", report.Aliases, err, want)
	}
	var record memberRecord
	if err := decode(b, &record); err != nil || !slices.Equal(record.Aliases, want) {
		t.Errorf("aliases in a table = %q, %v; want %q", record.Aliases, err, want)
	}
}
