package lint

import (
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"
)

const module = "github.com/inelpandzic/imdgo"

// root is the directory of the root module. All commands run there.
const root = "../../.."

// pkg is a package in the output of `go list`.
type pkg struct {
	Dir         string
	ImportPath  string
	Standard    bool
	Export      string
	GoFiles     []string
	TestGoFiles []string
	Imports     []string
	Deps        []string
}

// packageDir returns the directory of a package of this module.
func packageDir(importPath string) (string, bool) {
	if importPath == module {
		return ".", true
	}
	return strings.CutPrefix(importPath, module+"/")
}

// isLibrary reports whether the package in dir may become part of a user's service, as opposed to a
// command, an example or test support.
func isLibrary(dir string) bool {
	return !strings.HasPrefix(dir, "cmd/") && !strings.HasPrefix(dir, "examples/") && !slices.Contains(testHelpers, dir)
}

// dependencies lists this module's packages and their transitive imports, once.
var dependencies = sync.OnceValues(func() (map[string]*pkg, error) {
	return goList("list", "-deps", "-json=Dir,ImportPath,Standard,GoFiles,TestGoFiles,Imports,Deps",
		"./...")
})

func goList(args ...string) (map[string]*pkg, error) {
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

// listPackages returns all packages by import path, and those of the root module by directory.
func listPackages(t *testing.T) (all, ours map[string]*pkg) {
	t.Helper()
	all, err := dependencies()
	if err != nil {
		t.Fatal(err)
	}
	ours = make(map[string]*pkg)
	for importPath, p := range all {
		if dir, ok := packageDir(importPath); ok {
			ours[dir] = p
		}
	}
	if len(ours) < 5 {
		t.Fatalf("the root module has only %d packages: %v", len(ours), slices.Collect(maps.Keys(ours)))
	}
	return all, ours
}

// testOnly lists packages that programs must not contain.
var testOnly = []string{"testing", "testing/", "github.com/stretchr/testify", "go.uber.org/goleak"}

func isTestOnly(importPath string) bool {
	return slices.ContainsFunc(testOnly, func(p string) bool {
		return importPath == p || strings.HasPrefix(importPath, strings.TrimSuffix(p, "/")+"/")
	})
}

// testHelpers are the packages that only tests import.
var testHelpers = []string{"imdgotest", "internal/testutil/golden", "internal/testutil/rpctest",
	"internal/testutil/testnet", "internal/testutil/testpostgres", "internal/testutil/testproxy",
	"internal/testutil/testtier", "internal/testutil/transcript"}

// TestProgramsContainNoTestPackages checks that only test helpers import test packages. Programs that use
// imdgo still link package testing, because hashicorp/raft imports it, but no other dependency may.
func TestProgramsContainNoTestPackages(t *testing.T) {
	const raft = "github.com/hashicorp/raft"
	all, ours := listPackages(t)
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

// TestOnlyValueImportsMessagePack checks that no other package decodes MessagePack. Package value validates
// its input first, because the library trusts the encoded lengths.
func TestOnlyValueImportsMessagePack(t *testing.T) {
	_, ours := listPackages(t)
	for dir, p := range ours {
		if dir != "internal/encoding/value" && slices.Contains(p.Imports, "github.com/vmihailenco/msgpack/v5") {
			t.Errorf("%s imports msgpack: use package value", dir)
		}
	}
}

// TestProgramsMayUseAnyGoMetrics checks that no dependency imports hashicorp/go-metrics. Version 0.7.0 of that
// module has removed a package, so requiring either side of it breaks programs with libraries that need the other.
func TestProgramsMayUseAnyGoMetrics(t *testing.T) {
	all, _ := listPackages(t)
	for importPath := range all {
		if strings.HasPrefix(importPath, "github.com/hashicorp/go-metrics") {
			t.Errorf("imdgo links %s: see docs/design/libraries.md", importPath)
		}
	}
}

// TestProgramsContainNoTestClusters checks that no package imports imdgotest.
func TestProgramsContainNoTestClusters(t *testing.T) {
	_, ours := listPackages(t)
	for dir, p := range ours {
		if dir != "imdgotest" && slices.Contains(p.Deps, module+"/imdgotest") {
			t.Errorf("%s links imdgotest", dir)
		}
	}
}
