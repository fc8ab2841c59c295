// Package release keeps loaded values from outliving the release that loaded them; see docs/design/freshness.md.
//
// Suppose that a canary caches a wrong price, and is rolled back. A local cache would vanish with the canary, but an
// entry would stay until its TTL. So each process registers its [Release], and the leader's [Watcher] reports a gap
// when one is over. GetOrLoad then reloads the older entries within a minute.
package release

import (
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"runtime/debug"
	"sync"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/encoding/value"
)

// Variable is the environment variable that makes a change of the configuration count as a new release.
const Variable = "IMDGO_RELEASE"

// A Release is one version of a program. It is stored in the leader's record, so its fields must not change.
type Release struct {
	Program uint32 // a hash of the path of the main package
	Version uint32 // a hash of the executable and its configuration
}

// String returns the name by which operators see the release.
func (r Release) String() string { return fmt.Sprintf("%08x", r.Version) }

// MapID is the map that each process registers, with its release as the schema versions. The map never exists. Its name
// cannot be an internal one, because only the leader may use those.
var MapID = fsm.MapID{Name: "imdgo\x00releases", Type: command.NewMapType(uint64(value.String))}

// Schemas returns the schema versions with which a process of r registers [MapID].
func (r Release) Schemas() []uint32 { return []uint32{r.Program, r.Version} }

// Registered returns the release of each registered process. A process with an earlier version of imdgo has none.
func Registered(registry *fsm.Registry) map[command.Process]Release {
	releases := make(map[command.Process]Release)
	for _, p := range registry.Registration(MapID).Registrants {
		if len(p.Schemas) >= 2 {
			releases[p.Process] = Release{Program: p.Schemas[0], Version: p.Schemas[1]}
		}
	}
	return releases
}

// Program is the path of this program's main package. Tests replace it.
var Program = mainPackage()

func mainPackage() string {
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return ""
	}
	return info.Path
}

// Identify returns a function that computes the release of this process. It opens the executable now, because a
// deployment may replace the file, but leaves the reading to that function.
//
// If the file is unreadable, the function returns an error too. The process then counts as a release of its own, so
// that its values go with it, as those of a local cache do.
func Identify(defaultTTL time.Duration) func() (Release, error) {
	program := Program
	label := os.Getenv(Variable)
	hashExecutable := openExecutable()
	return func() (Release, error) {
		build, err := hashExecutable()
		if err != nil {
			build = rand.Uint64()
		}
		version := fmt.Sprintf("%d %d %s", build, defaultTTL, label)
		return Release{Program: hash(program), Version: hash(version)}, err
	}
}

func hash(s string) uint32 { return uint32(xxhash.Sum64String(s)) }

// openExecutable opens this process's executable, and returns a function that hashes it. All caches share the result.
var openExecutable = sync.OnceValue(func() func() (uint64, error) {
	f, err := os.Open("/proc/self/exe") // on Linux, the running file even if it has been replaced
	if err != nil {
		f, err = openByPath()
	}
	return sync.OnceValues(func() (uint64, error) {
		if err != nil {
			return 0, err
		}
		defer f.Close()
		digest := xxhash.New()
		_, err := io.Copy(digest, f)
		return digest.Sum64(), err
	})
})

func openByPath() (*os.File, error) {
	path, err := os.Executable()
	if err != nil {
		return nil, err
	}
	return os.Open(path)
}
