package report

import (
	"bytes"
	"encoding/xml"
	"io"
	"reflect"
	"strings"
	"testing"
	"time"
)

// sample returns a report that populates every table and panel.
func sample() *Report {
	r := &Report{Command: "go run . -x '<&>'", Start: time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC), Elapsed: time.Minute,
		Machine: Machine{
			CPU:    "a CPU",
			Cores:  2,
			Memory: 8 << 30,
		}, Versions: map[string]string{"b": "2", "a": "1"}, Setup: []string{"so"}}
	for i, system := range []string{"redis-wait", "nats", "imdgo", "etcd", "redis"} {
		for _, name := range []string{"set/leader/1", "set/leader/64", "set/leader/512", "set/follower/512",
			"get/follower/512"} {
			for round := range 3 {
				r.Add(name, system, PerSecond, float64(1000*(i+1)+round))
				r.Add(name, system, P50, float64(time.Millisecond)/float64(i+1))
			}
		}
		r.Add("idle", system, CorePercent, 2)
	}
	for _, cache := range []string{"otter", "imdgo"} {
		r.Add("queries/expiry/3", cache, Queries, 100)
		r.Add("queries/memory/10", cache, Queries, 400)
		r.Add("local/1", cache, Time, 50)
		r.Add("local/2", cache, Time, 40)
		r.Add("heap", cache, HeapBytes, 300)
		r.Add("heap", cache, LogBytes, 60)
	}
	for i, cache := range databaseCaches {
		for _, w := range databaseWorkloads[:2] {
			for _, m := range []Metric{Mean, UpdateTime, P99, CPUPerOp, QueriesPerRead, Reads} {
				r.Add(w.name, cache.name, m, 1e6*float64(i+1))
			}
			r.Add(w.name, cache.name, StaleReads, float64(i%2*(i+1)))
		}
	}
	r.Note("something\nwith more to it")
	return r
}

func TestMedianAndSpread(t *testing.T) {
	r := new(Report)
	for _, v := range []float64{5, 1, 9, 3} {
		r.Add("case", "imdgo", PerSecond, v)
	}
	f := r.Results[0]
	if f.Median != 4 || f.Min != 1 || f.Max != 9 || len(r.Results) != 1 {
		t.Errorf("got %+v, want a single result with median 4, min 1 and max 9", f)
	}
	if Median([]float64{3, 1, 2}) != 2 || Median(nil) != 0 {
		t.Error("wrong median of an odd number of values, or of none")
	}
}

func TestFormatting(t *testing.T) {
	for _, c := range []struct {
		got, want string
	}{
		{Duration(36.04), "36.0 ns"}, {Duration(999.7), "1.00 µs"}, {Duration(1.5e6), "1.50 ms"},
		{Duration(2.1e9), "2.10 s"},
		{Count(9.5), "9.50"}, {Count(312_456), "312,000"}, {Count(1_234), "1,230"}, {Count(1_234_567), "1,230,000"},
		{Allocs.Format(0), "0"}, {Allocs.Format(1.5), "1.50"}, {HeapBytes.Format(268.4), "268 B"},
		{CorePercent.Format(1.234), "1.23 %"},
	} {
		if c.got != c.want {
			t.Errorf("got %q, want %q", c.got, c.want)
		}
	}
}

func TestTablesContainAllResults(t *testing.T) {
	var text, markdown bytes.Buffer
	if err := Text(&text, sample()); err != nil {
		t.Fatal(err)
	}
	if err := Markdown(&markdown, sample()); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"Writes", "redis-wait", "3,000 – 3,000", "a 1, b 2", "300 B", "60 B", "Skipped cases",
		"The data does not fit", "Popular rows change"} {
		if !strings.Contains(text.String(), want) {
			t.Errorf("the text lacks %q:\n%s", want, &text)
		}
		if !strings.Contains(markdown.String(), want) {
			t.Errorf("the Markdown lacks %q:\n%s", want, &markdown)
		}
	}
	var columns int
	for line := range strings.Lines(markdown.String()) {
		n := strings.Count(line, "|")
		if n > 0 && columns > 0 && n != columns {
			t.Errorf("a row of %d cells in a table of %d: %s", n-1, columns-1, line)
		}
		columns = n
	}
}

func TestRatioComparesTheSameRound(t *testing.T) {
	r := new(Report)
	for _, round := range [][2]float64{{200, 100}, {300, 400}, {1000, 500}} {
		r.Add("zipf/full/1", imdgoName, Time, round[0])
		r.Add("zipf/full/1", referenceCache, Time, round[1])
	}
	if got := r.formatRatio("zipf/full/1", imdgoName, referenceCache, Time); got != "2.00" {
		t.Errorf("formatRatio() = %q, want 2.00", got)
	}
}

func TestIncidentsAreComparedWithTheSameCacheUndisturbed(t *testing.T) {
	r := new(Report)
	r.Add(Undisturbed, imdgoName, TotalQueries, 100)
	r.Add(Undisturbed, "otter", TotalQueries, 500)
	r.Add("incident/dead", imdgoName, TotalQueries, 2100)
	r.Add("incident/dead", imdgoName, PeakQueries, 40)
	r.Add("incident/dead", "otter", TotalQueries, 400)
	r.Add("incident/deploy", imdgoName, TotalQueries, 300)
	r.Add("incident/deploy", imdgoName, WrongReads, 7000)
	want := [][]string{
		{"None", "imdgo", "100", "", "", ""},
		{"None", "otter", "500", "", "", ""},
		{"A dead member", "imdgo", "2,100", "2,000", "40", ""},
		{"A dead member", "otter", "400", "-100", "", ""},
		{"A deploy that fixes a query", "imdgo", "300", "200", "", "7,000"},
	}
	if got := r.incidentTable().rows; !reflect.DeepEqual(got, want) {
		t.Errorf("rows = %q, want %q", got, want)
	}
}

func TestServiceShowsRangesAndEveryStaleRead(t *testing.T) {
	w := databaseWorkloads[0]
	r := new(Report)
	for round, stale := range []float64{0, 2, 0} {
		r.Add(w.name, "otter", Mean, 4e6)
		r.Add(w.name, "redis", Mean, 4e6+1e6*float64(round))
		r.Add(w.name, "redis", Reads, 1000)
		r.Add(w.name, "redis", StaleReads, stale)
	}
	want := []string{w.label, "redis", "5.00 ms (4.00 ms – 6.00 ms)", "1.25", "", "", ""}
	if got := r.latencyTable().rows[1]; !reflect.DeepEqual(got, want) {
		t.Errorf("latency = %q, want %q", got, want)
	}
	want = []string{w.label, "redis", "2 of 3,000", "0 (0 – 2)", "", "", ""}
	if got := r.costTable().rows[1]; !reflect.DeepEqual(got, want) {
		t.Errorf("costs = %q, want %q", got, want)
	}
	var chart bytes.Buffer
	if err := SVG(&chart, r); err != nil || !strings.Contains(chart.String(), ">0.67</text>") {
		t.Errorf("the chart lacks 0.67 stale reads per 1,000 (error: %v):\n%s", err, &chart)
	}
}

func TestMarkdownNamesEachWorkloadOnce(t *testing.T) {
	writes := table{header: []string{"where", "callers", "", "p50"}, rows: [][]string{
		{"leader", "1", "etcd", "5"},
		{"leader", "1", "nats", "5"},
		{"leader", "512", "etcd", "5"},
	}}
	var got strings.Builder
	writes.markdown(&got)
	want := "| leader | 1 | etcd | 5 |\n|  |  | nats | 5 |\n| leader | 512 | etcd | 5 |\n"
	if !strings.HasSuffix(got.String(), want) {
		t.Errorf("got\n%swant the rows\n%s", &got, want)
	}
}

func TestHeadlinesCombineReports(t *testing.T) {
	service := &Report{Machine: Machine{CPU: "one CPU", Cores: 2}}
	for i, w := range databaseWorkloads {
		service.Add(w.name, imdgoName, QueriesPerRead, float64(50+10*i))
		service.Add(w.name, otterName, QueriesPerRead, 100)
		service.Add(w.name, pubSubName, QueriesPerRead, 200)
	}
	service.Add(hotWorkload, imdgoName, Reads, 20_000)
	service.Add(hotWorkload, imdgoName, StaleReads, 1)
	incidents := &Report{Machine: Machine{CPU: "another", Cores: 4}}
	incidents.Add(Undisturbed, imdgoName, TotalQueries, 100)
	incidents.Add("incident/deploy", imdgoName, TotalQueries, 1600)
	incidents.Add("incident/deploy", imdgoName, WrongReads, 41_234)
	incidents.Add("incident/deploy", otterName, WrongReads, 17_890)

	got := strings.ReplaceAll(Headlines(service, incidents, service), "\n", " ")
	for _, want := range []string{
		"| 1 of 20,000 | (not measured) | (not measured) |",
		"0 to 70 % fewer queries", // against both caches, and without the workload of the table
		"1,500 extra queries",
		"41,234 wrong reads, against otter's 17,890",
		"(another, 4 cores or one CPU, 2 cores)",
	} {
		if !strings.Contains(got, want) {
			t.Errorf("the headlines lack %q:\n%s", want, got)
		}
	}
}

func TestSummaryShowsOnlyWhatWasMeasured(t *testing.T) {
	r := sample()
	r.Versions[Module] = "abc123"
	got := Summary(r)
	for _, want := range []string{"commit abc123", "Popular rows change", "The data does not fit", "Skipped cases"} {
		if !strings.Contains(got, want) {
			t.Errorf("the summary lacks %q:\n%s", want, got)
		}
	}
	for _, unwanted := range []string{" – ", "Failover", "Entries expire | 10", databaseWorkloads[2].label} {
		if strings.Contains(got, unwanted) {
			t.Errorf("the summary has %q:\n%s", unwanted, got)
		}
	}
}

func TestSVGIsWellFormed(t *testing.T) {
	for name, r := range map[string]*Report{"sample": sample(), "nothing": {}} {
		var out bytes.Buffer
		if err := SVG(&out, r); err != nil {
			t.Fatal(err)
		}
		rects := 0
		for in := xml.NewDecoder(bytes.NewReader(out.Bytes())); ; {
			token, err := in.Token()
			if err == io.EOF {
				break
			}
			if err != nil {
				t.Fatalf("%s: %v in\n%s", name, err, &out)
			}
			if e, ok := token.(xml.StartElement); ok && e.Name.Local == "rect" {
				rects++
			}
		}
		if want := map[string]int{"sample": 1 + (5 + 2 + 5 + 5) + (5 + 5 + 5), "nothing": 1}[name]; rects != want {
			t.Errorf("%s: %d rectangles, want %d", name, rects, want)
		}
	}
}

func TestBarsAreProportionalWithinTheirGroup(t *testing.T) {
	var out bytes.Buffer
	if err := SVG(&out, sample()); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{`width="16"`, `width="32"`, `width="48"`} { // a fifth of the longest, and so on
		if strings.Count(out.String(), want) != 6 {
			t.Errorf("want a bar with %s in three panels of two workloads:\n%s", want, &out)
		}
	}
}

func TestJSONIsReadBack(t *testing.T) {
	var out bytes.Buffer
	if err := sample().JSON(&out); err != nil {
		t.Fatal(err)
	}
	r, err := Read(&out)
	if err != nil || !reflect.DeepEqual(r, sample()) {
		t.Errorf("Read() = %+v, %v; want the original report", r, err)
	}
}

func TestReplaceKeepsTheOtherBlock(t *testing.T) {
	service := "before\n" + string(ServiceBlock) + "\nkept\n" + EndMarker + "\n"
	document := service + string(MainBlock) + "\nold\n" + EndMarker + "\nafter\n"
	want := service + string(MainBlock) + "\n\nnew\n\n" + EndMarker + "\nafter\n"
	if got := MainBlock.Replace(document, "new\n"); got != want || MainBlock.Replace(got, "new") != want {
		t.Errorf("got %q, want %q, also after a second replacement", got, want)
	}
	if got := ServiceBlock.Replace(document, "new"); strings.Contains(got, "kept") || !strings.Contains(got, "old") {
		t.Errorf("got %q, want only the first block replaced", got)
	}
	if got := MainBlock.Replace("no marks", "new"); got != "new" {
		t.Errorf("without markers: got %q, want only the new text", got)
	}
}
