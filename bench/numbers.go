package main

import (
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/inelpandzic/imdgo/bench/internal/report"
)

// readmeRuns lists the flags of each run that -numbers performs. Together they must take at most 20 minutes, so only
// the cases in the tables of the project's README get ten rounds. The rounds of a case add up over the runs.
var readmeRuns = []string{
	"-cases readthrough,simulated -rounds 10 -duration 2s -rate 1000 -systems redis -caches imdgo,otter,rueidis",
	"-cases queries -systems imdgo",
	"-cases incident -systems imdgo",
	"-cases zipf/small,zipf/full -rounds 10 -duration 500ms -systems imdgo",
	"-cases uniform/full,uniform/partial,single,heap -rounds 3 -duration 300ms -systems imdgo",
	"-cases get/leader -callers 1 -rounds 10 -duration 400ms -systems redis",
	"-cases set -callers 1,512 -rounds 3 -duration 700ms -systems imdgo,etcd,nats,redis,redis-wait,redis-pipelined",
	"-cases set -callers 1 -rounds 7 -duration 700ms -systems imdgo,redis",
	"-cases failover/idle,failover/cut -rounds 3 -systems imdgo,etcd,nats",
	"-cases failover/idle,failover/cut -rounds 7 -systems imdgo",
}

// readmeCaches is the value of -caches in each of readmeRuns that sets none.
const readmeCaches = "imdgo,otter,otter coarse"

// The files that -numbers writes.
const (
	projectReadme = "../README.md"
	benchReadme   = "README.md"
	numbersJSON   = "numbers.json"
	numbersSVG    = "queries.svg"
)

// planReadmeRuns sets up the runs and output files of -numbers. With quick, no files are written.
func (s *settings) planReadmeRuns(quick bool, stderr io.Writer) error {
	for _, flags := range readmeRuns {
		args := strings.Fields(flags)
		if !slices.Contains(args, "-caches") {
			args = append(args, "-caches", readmeCaches)
		}
		if quick {
			args = append(args, "-quick")
		}
		step, err := parse(args, stderr)
		if err != nil {
			return err
		}
		s.steps = append(s.steps, step)
	}
	if quick {
		return nil
	}
	for _, path := range []string{projectReadme, benchReadme} {
		if text, err := os.ReadFile(path); err != nil || !report.HasMarkers(string(text)) {
			return fmt.Errorf("-numbers: %s is missing or lacks the result markers: run in the bench directory", path)
		}
	}
	s.summaryPath = projectReadme
	s.markdownPath = benchReadme
	s.jsonPath = numbersJSON
	s.svgPath = numbersSVG
	return nil
}
