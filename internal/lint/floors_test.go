package lint

import (
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"os/exec"
	"path"
	"slices"
	"strings"
	"sync"
	"testing"
)

const module = "github.com/inelpandzic/imdgo"

// root is the module's directory. All commands run there.
const root = "../.."

// floors has the floor of each package, by its directory. A name that ends in /... covers all
// directories below it. A package imports only packages on lower floors, see ARCHITECTURE.md.
var floors = map[string]int{
	"cmd/imdgo":          11,
	"examples/...":       11,
	"internal/scenarios": 11, "internal/processes": 11,
	"internal/lint": 11, "internal/apicheck": 11,

	"admin":                  10,
	"imdgotest":              10,
	"internal/link/linktest": 10,

	".": 9,

	"internal/manage":  8,
	"internal/monitor": 8,

	"internal/node": 7,

	"internal/partition": 6,

	"internal/cluster": 5,

	"internal/claims": 4,
	"internal/roster": 4,

	"internal/group": 3,
	"monitor":        3,

	"forward":           2,
	"internal/changes":  2,
	"internal/proposer": 2,
	"internal/raftrpc":  2,

	"fsm":              1,
	"internal/link":    1,
	"internal/datadir": 1,
	"internal/golden":  1,

	"internal/subprocess": 0,
	"internal/transcript": 0,

	"eviction":           0,
	"snapshot":           0,
	"internal/clock":     0,
	"internal/codec":     -1, // the fields of all hand-written formats
	"internal/command":   0,
	"internal/level":     -1, // all formats have it
	"internal/history":   0,
	"internal/journal":   0,
	"internal/fault":     -1, // every package may have points at which the harness breaks it
	"internal/quorum":    0,
	"internal/logstore":  0,
	"internal/measure":   0,
	"internal/memory":    0,
	"internal/members":   0,
	"internal/openapi":   0,
	"internal/placement": 0,
	"internal/testproxy": 0,
	"internal/testca":    0,
	"internal/value":     0,
	"internal/panics":    -1, // all goroutines start there
	"internal/wait":      0,
	"internal/wire":      0,
}

// pkg is a package in the output of `go list`.
type pkg struct {
	Dir          string
	ImportPath   string
	Name         string
	Standard     bool
	GoFiles      []string
	TestGoFiles  []string
	XTestGoFiles []string
	Imports      []string
	Deps         []string
}

// directory returns the directory of a package of this module.
func directory(importPath string) (string, bool) {
	if importPath == module {
		return ".", true
	}
	return strings.CutPrefix(importPath, module+"/")
}

func floorOf(dir string) (int, bool) {
	if f, ok := floors[dir]; ok {
		return f, true
	}
	for d := dir; d != "."; d = path.Dir(d) {
		if f, ok := floors[d+"/..."]; ok {
			return f, true
		}
	}
	return 0, false
}

// dependencies lists the packages of this module and all that they import, once.
var dependencies = sync.OnceValues(func() (map[string]*pkg, error) {
	return list("list", "-deps", "-json=Dir,ImportPath,Name,Standard,GoFiles,TestGoFiles,XTestGoFiles,Imports,Deps",
		"./...")
})

func list(args ...string) (map[string]*pkg, error) {
	cmd := exec.Command("go", args...)
	cmd.Dir = root
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("go %s: %w\n%s", strings.Join(args, " "), err, &stderr)
	}
	found := make(map[string]*pkg)
	for in := json.NewDecoder(strings.NewReader(string(out))); ; {
		p := new(pkg)
		if err := in.Decode(p); err == io.EOF {
			return found, nil
		} else if err != nil {
			return nil, err
		}
		found[p.ImportPath] = p
	}
}

// listed returns all packages by import path, and the packages of this module by directory.
func listed(t *testing.T) (all, ours map[string]*pkg) {
	t.Helper()
	all, err := dependencies()
	if err != nil {
		t.Fatal(err)
	}
	ours = make(map[string]*pkg)
	for importPath, p := range all {
		if dir, ok := directory(importPath); ok {
			ours[dir] = p
		}
	}
	if len(ours) < 5 {
		t.Fatalf("this module has only %d packages: %v", len(ours), slices.Collect(maps.Keys(ours)))
	}
	return all, ours
}

func TestFloors(t *testing.T) {
	_, ours := listed(t)
	for dir, p := range ours {
		floor, ok := floorOf(dir)
		if !ok {
			t.Errorf("package %s has no floor: add it to floors", dir)
			continue
		}
		for _, importPath := range p.Imports {
			imported, ok := directory(importPath)
			if !ok {
				continue
			}
			if f, ok := floorOf(imported); ok && f >= floor {
				t.Errorf("%s (floor %d) imports %s (floor %d): a package imports only lower floors", dir, floor,
					imported, f)
			}
		}
	}
}

// testOnly lists packages that programs must not contain.
var testOnly = []string{"testing", "testing/", "github.com/stretchr/testify", "go.uber.org/goleak"}

func isTestOnly(importPath string) bool {
	return slices.ContainsFunc(testOnly, func(p string) bool {
		return importPath == p || strings.HasPrefix(importPath, strings.TrimSuffix(p, "/")+"/")
	})
}

// testHelpers are the packages that only tests import.
var testHelpers = []string{"imdgotest", "internal/link/linktest", "internal/testproxy", "internal/transcript",
	"internal/golden"}

// TestProgramsContainNoTestPackages checks that only test helpers import test packages. Programs
// that use imdgo contain the package testing nevertheless, because hashicorp/raft imports it. The
// test checks that no other dependency does.
func TestProgramsContainNoTestPackages(t *testing.T) {
	const raft = "github.com/hashicorp/raft"
	all, ours := listed(t)
	for dir, p := range ours {
		for _, importPath := range p.Imports {
			if isTestOnly(importPath) && !slices.Contains(testHelpers, dir) {
				t.Errorf("%s imports %s", dir, importPath)
			}
		}
	}
	for _, dir := range []string{".", "cmd/imdgo"} {
		p, ok := ours[dir]
		if !ok {
			t.Errorf("there is no package %s", dir)
			continue
		}
		for _, dep := range p.Deps {
			if isTestOnly(dep) && dep != "testing" {
				t.Errorf("%s links %s", dir, dep)
			}
			if d := all[dep]; d != nil && !d.Standard && dep != raft && slices.Contains(d.Imports, "testing") {
				t.Errorf("%s links testing, through %s", dir, dep)
			}
		}
	}
	if !slices.Contains(all[raft].Imports, "testing") {
		t.Errorf("%s no longer imports testing: remove its exception from this test", raft)
	}
}

// TestOnlyValueKnowsMessagePack checks that no other package decodes MessagePack. package value
// checks all bytes first, because the library trusts the lengths in them.
func TestOnlyValueKnowsMessagePack(t *testing.T) {
	_, ours := listed(t)
	for dir, p := range ours {
		if dir != "internal/value" && slices.Contains(p.Imports, "github.com/vmihailenco/msgpack/v5") {
			t.Errorf("%s imports msgpack: use package value", dir)
		}
	}
}

// TestProgramsContainNoTestClusters checks that no other package imports imdgotest.
func TestProgramsContainNoTestClusters(t *testing.T) {
	_, ours := listed(t)
	for dir, p := range ours {
		if dir != "imdgotest" && slices.Contains(p.Deps, module+"/imdgotest") {
			t.Errorf("%s links imdgotest", dir)
		}
	}
}
