package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"

	"github.com/inelpandzic/imdgo/test/system/chaos/bugs"
)

const (
	evidenceFile = "EVIDENCE.json" // the recorded results, from which the pages below are generated
	evidencePage = "../../../docs/evidence.md"
	searchesPage = "SEARCHES.md"
	bugsPage     = "bugs/README.md"
)

// evidence is the content of EVIDENCE.json.
type evidence struct {
	Searches []searchResult // one per value of the -place flag and commit
	Bugs     []bugResult
}

// searchResult accumulates the searches at one commit with one value of the -place flag.
type searchResult struct {
	Commit     string
	Place      string
	LastDay    string // date of the latest search
	Runs       int64
	Calls      int64
	Seconds    float64
	Seeds      [][2]uint64      // the random seeds that were run, as inclusive ranges
	Faults     map[string]int64 // number of injected faults, by name
	Violations []string
}

// bugResult is the result of the search for a planted bug.
type bugResult struct {
	Bug     string
	Commit  string
	Place   string
	Seconds float64 // search time until the first violation
	Found   string  // the violation, or empty if the bug was not found
	Seed    uint64  // the seed of the run that found the bug
	From    uint64  // the first seed of the search
	Runs    int64   // 0 if not counted
}

// productCommit returns the latest commit that changes imdgo's non-test code.
func productCommit(ctx context.Context) (string, error) {
	paths := []string{"--", ":(top,glob)*.go", ":(top,exclude,glob)**/*_test.go"}
	for _, p := range []string{"go.mod", "fsm", "eviction", "snapshot", "forward", "internal"} {
		paths = append(paths, ":(top)"+p)
	}
	out, err := exec.CommandContext(ctx, "git", append([]string{"log", "-1", "--format=%h"}, paths...)...).Output()
	if err != nil {
		return "", fmt.Errorf("finding the latest commit: %w", err)
	}
	changed, err := exec.CommandContext(ctx, "git", append([]string{"diff", "--name-only", "HEAD"},
		paths...)...).Output()
	if err == nil && len(changed) > 0 {
		err = fmt.Errorf("commit these files first, so that the evidence names their commit:\n%s", changed)
	}
	return strings.TrimSpace(string(out)), err
}

func readEvidence() (e evidence, err error) {
	b, err := os.ReadFile(evidenceFile)
	if errors.Is(err, fs.ErrNotExist) {
		return e, nil
	}
	if err == nil {
		err = json.Unmarshal(b, &e)
	}
	return e, err
}

// manualMarker starts the hand-written part of evidencePage, which write preserves.
const manualMarker = "\n<!-- The rest of this page is written by hand. -->\n"

// write writes evidenceFile, and regenerates the Markdown pages from it.
func (e evidence) write() error {
	slices.SortFunc(e.Bugs, func(a, b bugResult) int { return cmp.Compare(a.Bug, b.Bug) })
	b, err := json.MarshalIndent(e, "", "\t")
	if err != nil {
		return err
	}
	page := e.summary()
	previous, err := os.ReadFile(evidencePage)
	if err != nil {
		return err
	}
	if _, rest, found := strings.Cut(string(previous), manualMarker); found {
		page += manualMarker + rest
	}
	return errors.Join(os.WriteFile(evidenceFile, append(b, '\n'), 0o644),
		os.WriteFile(evidencePage, []byte(page), 0o644),
		os.WriteFile(searchesPage, []byte(e.searchReport()), 0o644),
		os.WriteFile(bugsPage, []byte(e.bugReport()), 0o644))
}

// add adds the results of a search to those of the same commit.
func (e *evidence) add(commit, place string, seeds [2]uint64, t *totals, took time.Duration) {
	i := slices.IndexFunc(e.Searches, func(s searchResult) bool { return s.Commit == commit && s.Place == place })
	if i < 0 {
		i = len(e.Searches)
		e.Searches = append(e.Searches, searchResult{Commit: commit, Place: place, Faults: map[string]int64{}})
	}
	s := &e.Searches[i]
	s.LastDay = time.Now().Format(time.DateOnly)
	s.Runs += t.Runs
	s.Calls += t.Calls
	s.Seconds += took.Round(time.Second).Seconds()
	s.Seeds = append(s.Seeds, seeds)
	for name, n := range t.Faults {
		s.Faults[name] += n
	}
	for _, v := range t.Violations {
		s.Violations = append(s.Violations, fmt.Sprintf("seed %d: %s", v.Seed, v.Violation.Text))
	}
}

// nextUnusedSeed returns a seed above all those recorded for the given value of the -place flag.
func nextUnusedSeed(place string) (uint64, error) {
	e, err := readEvidence()
	last := uint64(0)
	for _, s := range e.Searches {
		for _, seeds := range s.Seeds {
			if s.Place == place {
				last = max(last, seeds[1])
			}
		}
	}
	return last + 1, err
}

// record adds the results of a search to evidenceFile.
func record(o options, t *totals, took time.Duration, commit string) error {
	e, err := readEvidence()
	if err != nil {
		return err
	}
	e.add(commit, o.place, [2]uint64{o.seed, t.lastSeed}, t, took)
	return e.write()
}

// summaryFormat is the generated part of evidencePage.
const summaryFormat = `# Fault injection results

A [harness](../test/system/chaos) injects crashes, network partitions, clock jumps and disk failures into
clusters under load, and checks every response against the [guarantees](guarantees.md). So far it has checked
%s calls under %s simulated and %s real faults. It also generates this summary.

    go -C test/system/chaos run . -for 10m   # search for a violation
    go -C test/system/chaos run . -mutants   # search for each planted bug

## Searches

*Simulated* clusters run in one process, with an in-memory network and fake time. *Histories* are simulations
in which members join, leave and move, and the cluster must recover without an operator. *Real* clusters are
processes with separate network stacks.

| Mode | Runs | Calls | Violations | Latest search |
|---|---|---|---|---|
%s
The totals span many commits, and a search is evidence only for the commit that it tested.
[SEARCHES.md](../test/system/chaos/SEARCHES.md) lists each search and each kind of fault. A violation that is
traced to imdgo gets a fix and a regression test. Some results need qualification:

- Two violations at fd014bf are **unexplained**: a node on an overloaded machine was not ready within a minute.
  They did not recur.
- A lost write at 692b2f0 **could not be reproduced**. The likely cause is a race in the harness, fixed before the
  search at 8d86c11.
- Three of the four violations at e5d1265 were bugs in the harness.
- At f40a709, a lock outlived its TTL after a full restart, which 9934fa4 fixes. One history exceeded two minutes
  on busy CPUs, and then passed four times.
- At 063fdf8e, a rolling update without Close lost the quorum, which 74ca98d3 fixes.
- At 74ca98d3, two nodes waited forever for a removed seed, which f09eebda fixes. In the other violation, the harness
  expected a change of voters during a drain.
- At f09eebda, two recoveries blocked each other for a minute, which fba559ea fixes.
- Failpoints did not work in real runs up to 309f455.

## Planted bugs

To test the harness itself, known bugs are patched into imdgo. It detected
[%d of %d](../test/system/chaos/bugs/README.md), the slowest in %.0f s on two shared cores. Some of these searches
used selected seeds, workloads or faults, so they do not show how quickly a random search would succeed.
`

// summary returns the generated part of evidencePage.
func (e evidence) summary() string {
	var rows strings.Builder
	calls, faults := int64(0), map[string]int64{}
	for _, place := range []string{simulation, history, "real"} {
		var total, latest searchResult
		for _, s := range e.Searches {
			if s.Place == place {
				latest = s
				total.Runs += s.Runs
				total.Calls += s.Calls
				total.Violations = append(total.Violations, s.Violations...)
				faults[s.column()] += s.faultCount()
			}
		}
		calls += total.Calls
		fmt.Fprintf(&rows, "| %s | %s | %s | %d | %s: %s runs, %d violations |\n", place, thousands(total.Runs),
			thousands(total.Calls), len(total.Violations), latest.Commit, thousands(latest.Runs),
			len(latest.Violations))
	}
	found, slowest := 0, 0.0
	for _, h := range e.Bugs {
		if h.Found != "" {
			found++
			slowest = max(slowest, h.Seconds)
		}
	}
	return fmt.Sprintf(summaryFormat, thousands(calls), thousands(faults[simulation]), thousands(faults["real"]),
		&rows, found, len(bugs.All), slowest)
}

// searchReport returns the content of searchesPage.
func (e evidence) searchReport() string {
	var b strings.Builder
	b.WriteString(`# Searches

The harness generates this page from [EVIDENCE.json](EVIDENCE.json), which also lists the seeds and violations.
[docs/evidence.md](../../../docs/evidence.md) summarizes the results and their limits.

Each row covers one mode at one commit, the last that changed imdgo itself. The hour at 9934fa4 consists of two
concurrent searches of half an hour.

| Commit | Mode | Last run | Runs | Calls | Faults | Time | Violations |
|---|---|---|---|---|---|---|---|
`)
	for _, s := range slices.Backward(e.Searches) {
		fmt.Fprintf(&b, "| %s | %s | %s | %s | %s | %s | %v | %d |\n", s.Commit, s.Place, s.LastDay, thousands(s.Runs),
			thousands(s.Calls), thousands(s.faultCount()), time.Duration(s.Seconds)*time.Second, len(s.Violations))
	}
	e.faultTable(&b)
	return b.String()
}

func (s searchResult) faultCount() (total int64) {
	for _, n := range s.Faults {
		total += n
	}
	return total
}

// column returns the column of the fault table to which s contributes: simulated or real. Histories count as
// simulated.
func (s searchResult) column() string {
	if s.Place == history {
		return simulation
	}
	return s.Place
}

func (e evidence) faultTable(b *strings.Builder) {
	all := map[string]map[string]int64{}
	for _, s := range e.Searches {
		for name, n := range s.Faults {
			if all[name] == nil {
				all[name] = map[string]int64{}
			}
			all[name][s.column()] += n
		}
	}
	names := make([]string, 0, len(all))
	for name := range all {
		names = append(names, name)
	}
	slices.Sort(names)
	b.WriteString("\n## Faults\n\n\"At\" names a failpoint at which the harness breaks a node. " +
		"In real runs up to commit 309f455, failpoints did not work: a node was killed at a random time, and faults " +
		"that slow it down at a failpoint had no effect.\n\n| Fault | Simulated | Real |\n|---|---|---|\n")
	for _, name := range names {
		fmt.Fprintf(b, "| %s | %s | %s |\n", name, thousands(all[name]["simulated"]), thousands(all[name]["real"]))
	}
}

// bugReport returns the content of bugsPage.
func (e evidence) bugReport() string {
	var b, violations strings.Builder
	b.WriteString(`# Planted bugs

The harness generates this page from [EVIDENCE.json](../EVIDENCE.json). Each bug is a patch in [bugs.txt](bugs.txt)
that it applies at build time. A bug counts as detected only if the same run passes without it.

A search starts at seed 1 unless its row names another. Such a seed was chosen because it suits the bug or
detected it before, so that row's time does not show how hard the bug is to find.

| Bug | Effect | Commit | Runs | Seconds |
|---|---|---|---|---|
`)
	for _, planted := range bugs.All {
		i := slices.IndexFunc(e.Bugs, func(h bugResult) bool { return h.Bug == planted.Name })
		if i < 0 {
			fmt.Fprintf(&b, "| `%s` | %s | | not searched yet | |\n", planted.Name, planted.Text)
			continue
		}
		h, runs := e.Bugs[i], ""
		if h.Runs > 0 {
			runs = thousands(h.Runs)
		}
		if h.From > 1 {
			runs += fmt.Sprint(" from seed ", h.From)
		}
		if planted.Workloads != "" {
			runs += ", only with " + strings.ReplaceAll(planted.Workloads, ",", " and ")
		}
		if planted.Faults != "" {
			runs += fmt.Sprintf(", and faults named %q", planted.Faults)
		}
		if h.Found == "" {
			runs += " (not found)"
		}
		fmt.Fprintf(&b, "| `%s` | %s | %s | %s | %.0f |\n", planted.Name, planted.Text, h.Commit, runs, h.Seconds)
		found, _, _ := strings.Cut(h.Found, "\n")
		found, _, _ = strings.Cut(found, " (") // the details are in the file
		fmt.Fprintf(&violations, "%s: %s\n", planted.Name, cmp.Or(found, "not found"))
	}
	fmt.Fprintf(&b, "\n## Violations\n\nThis is the harness's output at each commit. A *stream* is an increasing "+
		"number with a single writer.\n\n```text\n%s```\n", &violations)
	return b.String()
}

// thousands formats n with thousands separators.
func thousands(n int64) string {
	s := fmt.Sprint(n)
	for i := len(s) - 3; i > 0; i -= 3 {
		s = s[:i] + "," + s[i:]
	}
	return s
}
