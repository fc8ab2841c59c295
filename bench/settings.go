package main

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/inelpandzic/imdgo/bench/internal/local"
	"github.com/inelpandzic/imdgo/bench/internal/readthrough"
	"github.com/inelpandzic/imdgo/bench/internal/report"
	"github.com/inelpandzic/imdgo/bench/internal/suite"
	"github.com/inelpandzic/imdgo/bench/internal/system"
)

// settings holds the parsed flags.
type settings struct {
	options      suite.Options
	skipped      []string   // why each unavailable system is skipped
	args         []string   // command-line arguments
	inputPath    string     // path of a JSON report to render instead of measuring
	jsonPath     string     // output path of the JSON report
	markdownPath string     // output path of the full tables
	svgPath      string     // output path of the chart
	steps        []settings // the runs of a recording; nil for a single run

	block report.Block // the part of resultsPage that a recording replaces; empty if no document is to change
}

// defaultCaches omits report.BrokenCache.
var defaultCaches = local.Names() + ",otter-pubsub"

const usage = `Usage: go run . [flags]

Compares imdgo with its peers and prints the results. Flags:

`

func parse(args []string, stderr io.Writer) (s settings, err error) {
	s.args = args
	flags := flag.NewFlagSet("bench", flag.ContinueOnError)
	flags.SetOutput(stderr)
	flags.Usage = func() {
		fmt.Fprint(stderr, usage)
		flags.PrintDefaults()
	}
	o := &s.options
	systems := flags.String("systems", system.Names(), "systems to run")
	caches := flags.String("caches", defaultCaches,
		"in-process caches to run; also "+report.BrokenCache+", as a control")
	cases := flags.String("cases", "", "case name prefixes to run, such as set, set/leader or "+
		"set/leader/512; all if empty")
	callers := flags.String("callers", "1,512", "numbers of concurrent callers")
	quick := flags.Bool("quick", false, "run one short round of the main cases, in about two minutes; "+
		"too noisy to quote")
	var selected []recording
	for _, r := range recordings {
		help := "measure " + r.subject + ", and write the results to the documents; with -quick, only print them"
		flags.BoolFunc(r.flag, help, func(string) error {
			selected = append(selected, r)
			return nil
		})
	}
	flags.IntVar(&o.Rounds, "rounds", 5, "rounds per case; results are medians")
	flags.DurationVar(&o.Duration, "duration", time.Second, "duration of each load, excluding the warm-up")
	flags.Uint64Var(&o.Keys, "keys", 10_000, "number of keys to write and read")
	flags.Uint64Var(&o.Entries, "entries", 1_000_000, "entries in the cases heap and service")
	flags.IntVar(&o.Products, "products", 500_000, "entries in the cases zipf and uniform; a small cache has 2 %")
	flags.DurationVar(&o.Idle, "idle", 10*time.Second, "how long to measure an idle cluster")
	flags.DurationVar(&o.Serve, "serve", 15*time.Second, "how long to load one instance of the HTTP service")
	flags.DurationVar(&o.FaultTime, "fault-time", 70*time.Second, "how long to observe the service after a fault")
	flags.DurationVar(&o.HealTime, "heal-time", readthrough.FaultWorkload.TTL+10*time.Second,
		"how long to observe the service in the case healing")
	flags.IntVar(&o.Rate, "rate", 2000, "requests per second in the case service")
	flags.StringVar(&o.Dir, "dir", "", "parent of the nodes' directories; an in-memory file system if empty")
	flags.StringVar(&o.Profiles, "profiles", "profiles", "the directory for profiles")
	flags.BoolVar(&o.CPUProfile, "cpuprofile", false, "write a CPU profile of each node's process during each load")
	flags.BoolVar(&o.MemProfile, "memprofile", false, "write a heap profile of each node's process after each load")
	flags.StringVar(&o.Before, "before", "", "also measure this `program`, built in another checkout, as "+
		"imdgo"+report.Before+" and so on")
	flags.StringVar(&s.inputPath, "from", "", "render the JSON `file` of an earlier run instead of measuring")
	flags.StringVar(&s.jsonPath, "json", "", "write all results to this `file`")
	flags.StringVar(&s.markdownPath, "markdown", "", "write the tables to this `file`, between its markers if any")
	flags.StringVar(&s.svgPath, "svg", "", "draw the service with a database into this `file`")
	if err := flags.Parse(args); err != nil {
		return s, err
	}
	if *quick {
		applyQuickMode(o)
	}
	err = errors.Join(s.parseSystems(*systems), s.parseCaches(*caches), s.parseCallers(*callers), s.check(flags.Args()))
	switch {
	case len(selected) > 1:
		conflict := fmt.Errorf("-%s and -%s must run one after the other", selected[0].flag, selected[1].flag)
		err = errors.Join(err, conflict)
	case len(selected) == 1:
		err = errors.Join(err, s.planRecording(selected[0], *quick, stderr))
	case *cases == "" && *quick:
		o.Cases = []string{"set", "get", "local", "zipf/full", "heap", "failover"}
	case *cases != "":
		o.Cases = strings.Split(*cases, ",")
		if caseErr := suite.CheckCases(*o); caseErr != nil {
			err = errors.Join(err, fmt.Errorf("-cases: %w; go doc lists them", caseErr))
		}
	}
	if err != nil {
		fmt.Fprintln(stderr, "bench:", err)
	}
	return s, err
}

// applyQuickMode reduces a run to about two minutes.
func applyQuickMode(o *suite.Options) {
	o.Rounds = 1
	o.Duration = 250 * time.Millisecond
	o.Entries = 100_000
	o.Products = min(o.Products, 50_000)
	o.Idle = min(o.Idle, 3*time.Second)
	o.Serve = time.Second
	o.FaultTime = 4 * time.Second
	o.HealTime = 4 * time.Second
	o.Rate = 200
}

func (s *settings) check(rest []string) error {
	o := s.options
	switch {
	case len(rest) > 0:
		return fmt.Errorf("unexpected argument %q", rest[0])
	case o.Rounds < 1:
		return fmt.Errorf("-rounds %d: must be at least 1", o.Rounds)
	case o.Duration <= 0 || o.Idle <= 0 || o.FaultTime <= 0 || o.HealTime <= 0:
		return fmt.Errorf("-duration %v, -idle %v, -fault-time %v, -heal-time %v: must be positive", o.Duration, o.Idle,
			o.FaultTime, o.HealTime)
	case o.Serve <= 0 || o.Rate < 1:
		return fmt.Errorf("-serve %v, -rate %d: must be positive", o.Serve, o.Rate)
	case o.Products < 1000:
		return fmt.Errorf("-products %d: must be at least 1000", o.Products)
	case o.Keys < 100 || o.Entries < 1000:
		return fmt.Errorf("-keys %d, -entries %d: must be at least 100 and 1000", o.Keys, o.Entries)
	}
	return nil
}

// hasBaseline reports whether a system or cache is also measured in the baseline build, which -before specifies.
func (s *settings) hasBaseline(name string) bool {
	return s.options.Before != "" && strings.HasPrefix(name, "imdgo")
}

func (s *settings) parseSystems(list string) error {
	for name := range strings.SplitSeq(list, ",") {
		found, ok := system.Find(name)
		if !ok {
			return fmt.Errorf("-systems %q: want one of %s", name, system.Names())
		}
		if reason := found.SkipReason(); reason != "" {
			s.skipped = append(s.skipped, found.Title+" is skipped: "+reason)
			continue
		}
		s.options.Systems = append(s.options.Systems, found)
		if s.hasBaseline(name) {
			found.Name = name + report.Before
			found.Title += ", before"
			found.Description = "the same, in the build of -before"
			s.options.Systems = append(s.options.Systems, found)
		}
	}
	return nil
}

func (s *settings) parseCaches(list string) error {
	for name := range strings.SplitSeq(list, ",") {
		reason, ok := cacheSkipReason(name)
		if !ok {
			return fmt.Errorf("-caches %q: want one of %s,%s", name, defaultCaches, report.BrokenCache)
		}
		if reason != "" {
			s.skipped = append(s.skipped, name+" is skipped: "+reason)
			continue
		}
		s.options.Caches = append(s.options.Caches, name)
		if s.hasBaseline(name) {
			s.options.Caches = append(s.options.Caches, name+report.Before)
		}
	}
	return nil
}

// cacheSkipReason returns why the named cache cannot run on this machine, or "" if it can.
func cacheSkipReason(name string) (reason string, exists bool) {
	if kind, ok := local.Find(name); ok {
		return kind.SkipReason(), true
	}
	kind, exists := readthrough.Find(name)
	if !kind.NeedsRedis {
		return "", exists
	}
	redis, _ := system.Find("redis")
	return redis.SkipReason(), true
}

func (s *settings) parseCallers(list string) error {
	for text := range strings.SplitSeq(list, ",") {
		n, err := strconv.Atoi(text)
		if err != nil || n < 1 {
			return fmt.Errorf("-callers %q: want a list of positive integers", text)
		}
		s.options.Callers = append(s.options.Callers, n)
	}
	slices.Sort(s.options.Callers)
	return nil
}

// allSteps returns the runs to perform: those of a recording, or else s itself.
func (s settings) allSteps() []settings {
	if s.steps == nil {
		return []settings{s}
	}
	return s.steps
}

// hasClusters reports whether a selected case runs the systems as they describe themselves, with the keys of -keys. The
// service with a database does not, for example: it has rows, and a single Redis server.
func (s settings) hasClusters() bool {
	isCluster := func(name string) bool {
		group, _, _ := strings.Cut(name, "/")
		return slices.Contains([]string{"set", "get", "failover", suite.CaseIdle}, group)
	}
	return len(s.options.Cases) == 0 || slices.ContainsFunc(s.options.Cases, isCluster)
}

// command returns the command line, quoted for a shell.
func (s settings) command() string {
	words := []string{"go run ."}
	for _, arg := range s.args {
		if strings.Contains(arg, " ") {
			arg = strconv.Quote(arg)
		}
		words = append(words, arg)
	}
	return strings.Join(words, " ")
}

// newReport returns an empty report for a run that starts now.
func newReport(s settings) *report.Report {
	r := &report.Report{Command: s.command(), Start: time.Now(), Machine: report.ThisMachine(),
		Versions: make(map[string]string)}
	var systems []string
	for _, step := range s.allSteps() {
		r.Setup = append(r.Setup, "`"+step.command()+"`")
		maps.Copy(r.Versions, versions(step.options))
		for _, sys := range step.options.Systems {
			description := sys.Title + ": " + sys.Description
			if step.hasClusters() && !slices.Contains(systems, description) {
				systems = append(systems, description)
			}
		}
		for _, text := range step.skipped {
			r.Note(text)
		}
	}
	if len(systems) > 0 {
		r.Setup = append(r.Setup, fmt.Sprintf("clusters: a process for each node, with its callers; "+
			"%d keys of 16 bytes, drawn uniformly; values of 100 bytes", s.options.Keys))
	}
	r.Setup = append(r.Setup, systems...)
	return r
}
