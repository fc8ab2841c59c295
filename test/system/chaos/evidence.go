package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"

	"github.com/inelpandzic/imdgo/internal/testutil/markdown"
	"github.com/inelpandzic/imdgo/test/system/chaos/bugs"
)

const (
	evidenceFile = "EVIDENCE.json" // the recorded results, from which the pages below are generated
	evidencePage = "../../../docs/design/evidence.md"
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

// manualMarker starts the hand-written part of a page, which writePage preserves.
const manualMarker = "\n<!-- The rest of this page is written by hand. -->\n"

// write writes evidenceFile, and regenerates the Markdown pages from it.
func (e evidence) write() error {
	slices.SortFunc(e.Bugs, func(a, b bugResult) int { return cmp.Compare(a.Bug, b.Bug) })
	b, err := json.MarshalIndent(e, "", "\t")
	if err != nil {
		return err
	}
	return errors.Join(os.WriteFile(evidenceFile, append(b, '\n'), 0o644), writePage(evidencePage, e.summary()),
		writePage(searchesPage, e.searchReport()), writePage(bugsPage, e.bugReport()))
}

// writePage replaces the generated part of a page.
func writePage(path, page string) error {
	previous, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	page = markdown.Wrap(page)
	if _, rest, found := strings.Cut(string(previous), manualMarker); found {
		page += manualMarker + rest
	}
	return os.WriteFile(path, []byte(page), 0o644)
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

A [harness](../../test/system/chaos) injects crashes, network partitions, clock jumps and disk failures into
clusters under load, and checks every response against the [guarantees](../guarantees.md). This page shows its
latest results. Each names the last commit that changed imdgo itself, and is evidence only for that code.

    go -C test/system/chaos run . -for 10m   # search for a violation
    go -C test/system/chaos run . -mutants   # search for each planted bug

## Searches

*Simulated* clusters run in one process, with an in-memory network and fake time. *Histories* are simulations
in which members join, leave and move, and the cluster must recover without an operator. *Real* clusters are
processes with separate network stacks.

%s
[SEARCHES.md](../../test/system/chaos/SEARCHES.md) counts each kind of fault, and lists the searches of earlier commits
with the violations that they found. A violation that is traced to imdgo gets a fix and a regression test,
or a documented exception.

## Planted bugs

To test the harness itself, known bugs are patched into imdgo. At %s, it detected
[%d of %d](../../test/system/chaos/bugs/README.md). Many of these searches used selected seeds, workloads or faults,
so they do not show how quickly a random search would succeed.
`

// summary returns the generated part of evidencePage.
func (e evidence) summary() string {
	found := 0
	commits := map[string]bool{}
	for _, h := range e.Bugs {
		commits[h.Commit] = true
		if h.Found != "" {
			found++
		}
	}
	commitList := strings.Join(slices.Sorted(maps.Keys(commits)), " or ")
	return fmt.Sprintf(summaryFormat, searchTable(e.latest()), commitList, found, len(bugs.All))
}

// latest returns the latest search of each mode.
func (e evidence) latest() (searches []searchResult) {
	for _, place := range []string{simulation, history, realProcesses} {
		for _, s := range slices.Backward(e.Searches) {
			if s.Place == place {
				searches = append(searches, s)
				break
			}
		}
	}
	return searches
}

func searchTable(searches []searchResult) string {
	var b strings.Builder
	b.WriteString("| Mode | Commit | Date | Runs | Calls | Faults | Time | Violations |\n")
	b.WriteString("|---|---|---|---|---|---|---|---|\n")
	for _, s := range searches {
		fmt.Fprintf(&b, "| %s | %s | %s | %s | %s | %s | %.0f min | %d |\n", s.Place, s.Commit, s.LastDay,
			thousands(s.Runs), thousands(s.Calls), thousands(s.faultCount()), s.Seconds/60, len(s.Violations))
	}
	return b.String()
}

// searchesFormat is the generated part of searchesPage.
const searchesFormat = `# Searches

The harness generates this page from [EVIDENCE.json](EVIDENCE.json), which also lists the seeds and violations.
[docs/design/evidence.md](../../../docs/design/evidence.md) shows the current results.

## Faults in the latest searches

"At" names a failpoint at which the harness breaks a node.

%s
## All searches

Each row covers one mode at one commit, the last that changed imdgo itself.

%s`

// searchReport returns the generated part of searchesPage.
func (e evidence) searchReport() string {
	newestFirst := slices.Clone(e.Searches)
	slices.Reverse(newestFirst)
	return fmt.Sprintf(searchesFormat, faultTable(e.latest()), searchTable(newestFirst))
}

func (s searchResult) faultCount() (total int64) {
	for _, n := range s.Faults {
		total += n
	}
	return total
}

// faultTable counts the faults of the searches by name. Histories count as simulated.
func faultTable(searches []searchResult) string {
	type count struct{ simulated, real int64 }
	counts := map[string]count{}
	for _, s := range searches {
		for name, n := range s.Faults {
			c := counts[name]
			if s.Place == realProcesses {
				c.real += n
			} else {
				c.simulated += n
			}
			counts[name] = c
		}
	}
	var b strings.Builder
	b.WriteString("| Fault | Simulated | Real |\n|---|---|---|\n")
	for _, name := range slices.Sorted(maps.Keys(counts)) {
		fmt.Fprintf(&b, "| %s | %s | %s |\n", name, thousands(counts[name].simulated), thousands(counts[name].real))
	}
	return b.String()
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
		h := e.Bugs[i]
		runs := ""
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
