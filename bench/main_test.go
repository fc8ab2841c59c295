package main

import (
	"bytes"
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo/bench/internal/readthrough"
	"github.com/inelpandzic/imdgo/bench/internal/report"
	"github.com/inelpandzic/imdgo/bench/internal/suite"
	"github.com/inelpandzic/imdgo/bench/internal/system"
)

func TestMain(m *testing.M) {
	suite.ServeIfChild()
	os.Exit(m.Run())
}

// Two cases run on imdgo alone, in three processes, and every kind of output file is written.
func TestRunMeasuresAndWrites(t *testing.T) {
	dir := t.TempDir()
	path := func(name string) string { return filepath.Join(dir, name) }
	var stdout, stderr bytes.Buffer
	code := run([]string{"-systems", "imdgo", "-cases", "set/leader/1,get/follower/1", "-callers", "1", "-rounds", "1",
		"-duration", "40ms", "-keys", "100", "-caches", "imdgo",
		"-json", path("r.json"), "-markdown", path("r.md"), "-svg", path("r.svg"), "-cpuprofile", "-memprofile",
		"-profiles", path("profiles")}, &stdout, &stderr)
	if code != exitOK {
		t.Fatalf("exit code %d:\n%s", code, &stderr)
	}
	r, err := report.ReadFile(path("r.json"))
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"set/leader/1", "get/follower/1"} {
		if v, ok := r.Lookup(name, "imdgo", report.PerSecond); !ok || v <= 0 {
			t.Errorf("%s: throughput = %v, measured = %v; want a positive throughput", name, v, ok)
		}
	}
	if len(r.Notes) > 0 {
		t.Errorf("got notes %q, want none", r.Notes)
	}
	profiles, err := filepath.Glob(path("profiles/*.pprof"))
	if err != nil || len(profiles) != 2*2*3 {
		t.Errorf("got profiles %q, %v; want 12", profiles, err)
	}
	if !strings.Contains(stdout.String(), "Local reads") {
		t.Errorf("the output lacks the table of local reads:\n%s", &stdout)
	}
}

// An interrupted run removes its directories, which it does only after reaping its children.
func TestInterruptedRunCleansUp(t *testing.T) {
	var stderr bytes.Buffer
	dir := t.TempDir()
	s, err := parse([]string{"-dir", dir, "-systems", "imdgo", "-cases", "set/leader/1", "-duration", "1m"}, &stderr)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), 1500*time.Millisecond)
	defer cancel()
	if err := measure(ctx, s, &stderr, &stderr); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("got %v, want DeadlineExceeded\n%s", err, &stderr)
	}
	if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
		t.Errorf("leftover files: %v, %v", left, err)
	}
}

func TestInvalidFlagsAreQuoted(t *testing.T) {
	for _, c := range []struct{ args, want string }{
		{"-systems imdgo,oracle", `"oracle"`}, {"-caches nocache", `"nocache"`}, {"-callers 0", `"0"`},
		{"-callers x", `"x"`},
		{"-rounds 0", "-rounds 0"}, {"-duration 0s", "-duration 0s"}, {"extra", `"extra"`}, {"-keys 0", "-keys 0"},
		{"-cases set,readthrough", `"readthrough"`}, {"-cases database/99", `"database/99"`},
		{"-cases set/leader/64", `"set/leader/64"`}, {"-numbers -service-numbers", "one after the other"},
	} {
		var stderr bytes.Buffer
		if code := run(strings.Fields(c.args), &stderr, &stderr); code != exitUsage ||
			!strings.Contains(stderr.String(), c.want) {
			t.Errorf("%s: exit code %d, output %q", c.args, code, &stderr)
		}
	}
}

// The baseline build is a script that logs each start, and then runs the test binary.
func TestBeforeRunsAnotherBuild(t *testing.T) {
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	other := filepath.Join(t.TempDir(), "other")
	script := "#!/bin/sh\necho started >>\"$0.log\"\nexec '" + self + "' \"$@\"\n"
	if err := os.WriteFile(other, []byte(script), 0o700); err != nil {
		t.Fatal(err)
	}
	var out bytes.Buffer
	code := run([]string{"-systems", "imdgo", "-cases", "set/leader/1", "-rounds", "1", "-duration", "20ms",
		"-keys", "100", "-before", other}, &out, &out)
	if code != exitOK || !strings.Contains(out.String(), "now : before") {
		t.Errorf("exit code %d:\n%s", code, &out)
	}
	if log, err := os.ReadFile(other + ".log"); strings.Count(string(log), "started") != 3 {
		t.Errorf("the other build must host three of the six nodes: %q, %v", log, err)
	}
}

func TestServiceFailsNoRequest(t *testing.T) {
	var out bytes.Buffer
	s, err := parse(strings.Fields("-systems imdgo,otter -cases service/1k/0 -serve 100ms -rate 100 -entries 1000 "+
		"-caches imdgo"), &out)
	if err != nil {
		t.Fatal(err)
	}
	s.jsonPath = filepath.Join(t.TempDir(), "r.json")
	if err := measure(t.Context(), s, &out, &out); err != nil {
		t.Fatal(err)
	}
	text, err := os.ReadFile(s.jsonPath)
	if err != nil {
		t.Fatal(err)
	}
	r, err := report.Read(bytes.NewReader(text))
	if err != nil || len(r.Notes) > 0 {
		t.Fatalf("%v\n%s", err, &out)
	}
	for _, f := range []report.Result{
		{Case: "service/1k/0", System: "imdgo", Metric: report.P99},
		{Case: "service/1k/0", System: "otter", Metric: report.P99},
	} {
		if v, _ := r.Lookup(f.Case, f.System, f.Metric); v <= 0 {
			t.Errorf("%s, %s, %s: got %v, want a positive value", f.Case, f.System, f.Metric, v)
		}
	}
}

// measureService runs one short round of a case with every cache that is installed, and returns those.
func measureService(t *testing.T, name string) (r *report.Report, caches []string) {
	var out bytes.Buffer
	s, err := parse(strings.Fields("-rounds 1 -duration 500ms -systems redis -caches imdgo,otter-pubsub,otter,rueidis "+
		"-cases "+name), &out)
	if err != nil {
		t.Fatal(err)
	}
	s.options.Progress = &out
	s.options.Program, err = os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	r = &report.Report{Start: time.Now()}
	err = suite.Do(t.Context(), s.options, r)
	if len(r.Notes) == 1 && strings.Contains(r.Notes[0], "skipped, because it needs Linux and root") {
		t.Skip(r.Notes[0])
	}
	if err != nil || len(r.Notes) > 0 {
		t.Fatalf("%v\n%s", err, &out)
	}
	caches = s.options.Caches
	if len(s.skipped) == 0 {
		caches = append(caches, "redis")
	}
	return r, caches
}

func TestServiceRunsOnLoopback(t *testing.T) {
	const name = "database/56x1"
	r, caches := measureService(t, name)
	for _, cache := range caches {
		for _, m := range []report.Metric{report.Mean, report.P99, report.CPUPerOp, report.QueriesPerRead} {
			if v, _ := r.Lookup(name, cache, m); v <= 0 {
				t.Errorf("%s, %s: got %v, want a positive value", cache, m, v)
			}
		}
		if v, _ := r.Lookup(name, cache, report.QueriesPerRead); v >= 1000 {
			t.Errorf("%s: %v queries per 1,000 reads, want some hits", cache, v)
		}
	}
}

// Without the preload, so short a run would miss about 400 of 1,000 reads.
func TestServiceRunsPreloadedWithDelays(t *testing.T) {
	const name = "database/90x5"
	r, caches := measureService(t, name)
	for _, cache := range caches {
		if v, _ := r.Lookup(name, cache, report.QueriesPerRead); v <= 0 || v > 220 {
			t.Errorf("%s: %v queries per 1,000 reads, want 100 to 150", cache, v)
		}
	}
}

func TestEveryWorkloadAndFaultIsReported(t *testing.T) {
	r := new(report.Report)
	for _, w := range readthrough.Workloads {
		r.Add(report.DatabasePrefix+w.Name, "otter", report.Mean, 1234)
	}
	for _, fault := range readthrough.Faults {
		r.Add(report.FaultCase+"/"+string(fault), "imdgo", report.LongestStale, 5678)
	}
	var tables bytes.Buffer
	if err := report.Markdown(&tables, r); err != nil {
		t.Fatal(err)
	}
	for text, want := range map[string]int{"1.23 µs": len(readthrough.Workloads), "5.68 µs": len(readthrough.Faults)} {
		if got := strings.Count(tables.String(), text); got != want {
			t.Errorf("%d rows have %s, want %d:\n%s", got, text, want, &tables)
		}
	}
}

// A child process counts the queries in virtual time.
func TestQueriesRunInChild(t *testing.T) {
	var out bytes.Buffer
	code := run(strings.Fields("-systems imdgo -caches otter -cases queries/restart/3"), &out, &out)
	if code != exitOK || !strings.Contains(out.String(), "Rolling restart") {
		t.Errorf("exit code %d:\n%s", code, &out)
	}
}

func TestSetupDescribesClustersOnlyIfTheyRun(t *testing.T) {
	for cases, want := range map[string]bool{"set/leader": true, "fault/writer": false, "incident": false} {
		s := settings{options: suite.Options{Cases: []string{cases}, Systems: []system.System{{Title: "imdgo"}}}}
		setup := strings.Join(newReport(s).Setup, "\n")
		if strings.Contains(setup, "clusters:") != want {
			t.Errorf("%s: got the setup %q; want a line on clusters: %v", cases, setup, want)
		}
	}
}

// workOnCopies changes to a directory with copies of the files that the recordings write, and returns their contents by
// path.
func workOnCopies(t *testing.T) map[string]string {
	paths := []string{resultsPage, readmePage}
	for _, rec := range recordings {
		paths = append(paths, rec.jsonPath)
		if rec.svgPath != "" {
			paths = append(paths, rec.svgPath)
		}
	}
	dir := filepath.Join(t.TempDir(), "bench")
	contents := make(map[string]string)
	for _, path := range paths {
		contents[path] = readFile(t, path)
		target := filepath.Join(dir, path)
		if err := os.MkdirAll(filepath.Dir(target), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(target, []byte(contents[path]), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	t.Chdir(dir)
	return contents
}

func readFile(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func redrawRecording(t *testing.T, rec recording) {
	t.Helper()
	var out bytes.Buffer
	if code := run([]string{"-" + rec.flag, "-from", rec.jsonPath}, &out, &out); code != exitOK {
		t.Fatalf("exit code %d:\n%s", code, &out)
	}
}

// The test works on copies of the real documents, which must contain the markers.
func TestRecordingRewritesOnlyItsOwnResults(t *testing.T) {
	r := &report.Report{Versions: map[string]string{report.Module: "new-commit"}}
	for _, rec := range recordings {
		t.Run(rec.flag, func(t *testing.T) {
			before := workOnCopies(t)
			if err := writeFile(rec.jsonPath, r.JSON); err != nil {
				t.Fatal(err)
			}
			redrawRecording(t, rec)
			for path, block := range map[string]report.Block{resultsPage: rec.block, readmePage: report.HeadlineBlock} {
				text := readFile(t, path)
				if block.Replace(text, "") != block.Replace(before[path], "") {
					t.Errorf("%s has changed outside the block:\n%s", path, text)
				}
			}
			if text := readFile(t, resultsPage); strings.Count(text, "new-commit") != 1 {
				t.Errorf("%s must name the new commit once:\n%s", resultsPage, text)
			}
			hasChanged := readFile(t, readmePage) != before[readmePage]
			hasHeadlines := rec.block != report.FaultBlock
			if hasChanged != hasHeadlines {
				t.Errorf("%s has changed: %v, want %v", readmePage, hasChanged, hasHeadlines)
			}
		})
	}
}

// No number in the documents was edited by hand, or is left from another run.
func TestDocumentsShowTheCommittedNumbers(t *testing.T) {
	for _, rec := range recordings {
		t.Run(rec.flag, func(t *testing.T) {
			committed := workOnCopies(t)
			redrawRecording(t, rec)
			for path, want := range committed {
				if readFile(t, path) != want {
					t.Errorf("%s is outdated: run go run . -%s -from %s", path, rec.flag, rec.jsonPath)
				}
			}
		})
	}
}

func TestHealingReportsThatAShortRunHasNotHealed(t *testing.T) {
	var out bytes.Buffer
	code := run(strings.Fields("-systems imdgo -caches imdgo -cases healing -heal-time 4s"), &out, &out)
	_, table, _ := strings.Cut(out.String(), "until it heals")
	if code != exitOK || !strings.Contains(table, "yes") {
		t.Errorf("exit code %d:\n%s", code, &out)
	}
}
