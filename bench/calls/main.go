// Command calls times every public call of imdgo against otter, or against a named floor where otter has no such call,
// and prints the worst ratios first:
//
//	go -C bench run ./calls
//	go -C bench run ./calls -run '^Map.Get, hit/' -rounds 21
//
// The rows cover the three kinds of map, the untyped methods, both stores, the management API, the command and client
// mode. Each call runs with small and large inputs, on one instance and on three. The removal of a member and the
// recovery of a cluster are omitted, because they need a failure. A run takes about four minutes on two cores.
//
// -list prints the names of the rows, and -top 20 only the worst row of each of the 20 worst methods. To tune a call,
// select it with -run, raise -rounds and pass -cpuprofile. -seed chooses the inputs, so that you can tune on one seed
// and report another.
//
// A row is named call/inputs/instances. Three instances run in this process, with a secret, over loopback. One
// goroutine makes the calls, on a follower. otter has a size limit and an expiry, and gets the same keys and values.
// It runs at its best: with its coarse clock, and with GOMAXPROCS=1, because it would keep a spare core busy recording
// its hits.
//
// The two sides of a row take turns in short rounds, so that a busy machine slows both, and the row reports the median
// of the rounds' ratios. A round counts the CPU time and the allocations of the whole process until it is idle again.
// So a write pays for all instances, and a miss pays for storing its value. The wall time is what the caller waits.
//
// The calls of a round follow each other without a pause, so the CPU's caches are warm on both sides. A hit with a
// bound on staleness also saves two of its three readings of the system clock, if it follows another within 20 µs.
//
// A small heap is collected so often that otter's calls would mostly measure the collector. So the process keeps 64 MiB
// alive, as a service does. Most rounds would then contain no collection, and a few a whole one. So the collector is
// off during a round, and each side is charged a share of one timed collection for the bytes that it allocates.
//
// A row fails if a call fails, if a hit misses, if a loaded value is not stored, or if a removed entry stays.
package main

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"time"
)

// settings holds what a run's measurements depend on.
type settings struct {
	seed    uint64
	rounds  int
	time    time.Duration // of one side in one round
	profile string        // the file for a CPU profile, or empty
	verbose bool
	shrink  int // divides the size of the large caches, for tests
}

func main() {
	if err := run(); err != nil {
		fmt.Fprintln(os.Stderr, "calls:", err)
		os.Exit(1)
	}
}

func run() error {
	s := settings{shrink: 1}
	flag.Uint64Var(&s.seed, "seed", 1, "chooses the keys and values")
	flag.IntVar(&s.rounds, "rounds", 5, "rounds per row")
	flag.DurationVar(&s.time, "time", 10*time.Millisecond, "duration of each side's calls in a round")
	flag.StringVar(&s.profile, "cpuprofile", "", "profile imdgo's side of a single row into `file`, after its rounds")
	flag.BoolVar(&s.verbose, "v", false, "print each row's name and duration to standard error")
	pattern := flag.String("run", "", "run only the rows whose name matches `regexp`")
	list := flag.Bool("list", false, "print the names of the rows, and run nothing")
	top := flag.Int("top", 0, "print only the worst row of each of the `n` worst methods")
	asJSON := flag.Bool("json", false, "print JSON")
	flag.Parse()
	filter, err := regexp.Compile(*pattern)
	if err != nil {
		return fmt.Errorf("-run: %w", err)
	}
	rows := slices.DeleteFunc(allRows(), func(r row) bool { return !filter.MatchString(r.name()) })
	switch {
	case flag.NArg() > 0:
		return fmt.Errorf("unexpected argument %q: select rows with -run", flag.Arg(0))
	case len(rows) == 0:
		return fmt.Errorf("no row matches %q: see -list", *pattern)
	case s.rounds < 1:
		return errors.New("-rounds must be at least 1")
	case s.profile != "" && len(rows) > 1:
		return fmt.Errorf("-cpuprofile needs a single row, but %d match: see -list", len(rows))
	case *list:
		for _, r := range rows {
			fmt.Println(r.name())
		}
		return nil
	}
	results, failures := runRows(s, rows)
	if *top > 0 {
		results = worstMethods(results, *top)
	}
	if *asJSON {
		return errors.Join(printJSON(os.Stdout, results), failures)
	}
	return errors.Join(printTable(os.Stdout, results), failures)
}

// sourceDir returns the directory of this package, so that a built program finds its own checkout from anywhere.
func sourceDir() string {
	_, file, _, _ := runtime.Caller(0)
	return filepath.Dir(file)
}
