package process

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// cachedSizes is enough keys that some are due in the last second of a minute.
const cachedSizes = 500

// Sizes describes one read of each key.
type Sizes struct{ Wrong, Queries int }

// ReadSizes reads keys whose query returns the size of this process's executable, so each binary has its own values.
func (n *Node) ReadSizes(_ int, result *Sizes) error {
	path, err := os.Executable()
	if err != nil {
		return err
	}
	info, err := os.Stat(path)
	if err != nil {
		return err
	}
	m, err := imdgo.OpenMap[int, int](n.cache, "sizes")
	if err != nil {
		return err
	}
	for key := range cachedSizes {
		size, err := m.GetOrLoad(context.Background(), key, func(context.Context, int) (int, error) {
			result.Queries++
			return int(info.Size()), nil
		})
		if err != nil {
			return err
		}
		if size != int(info.Size()) {
			result.Wrong++
		}
	}
	return nil
}

func (p *process) wantSizes(stage string, want Sizes) {
	p.cluster.t.Helper()
	var got Sizes
	p.call("ReadSizes", 0, &got)
	if got != want {
		p.cluster.t.Errorf("%s: got %+v, want %+v", stage, got, want)
	}
}

// anotherBinary returns the path of a copy of the test's executable, with one more byte.
func anotherBinary(t *testing.T) string {
	t.Helper()
	own, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	code, err := os.ReadFile(own)
	if err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(t.TempDir(), filepath.Base(own))
	if err := os.WriteFile(path, append(code, 0), 0o700); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestNewBinaryReplacesLoadedValues(t *testing.T) {
	testtier.Long(t)
	next := anotherBinary(t) // not in parallel: a child that is being started would keep the file busy
	t.Parallel()
	for name, disk := range map[string]bool{"in memory": false, "on disk": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := &cluster{t: t, disk: disk, dir: t.TempDir()}
			t.Cleanup(c.stop)
			all := c.add(3)
			roll := func(program string) (stopped time.Time) {
				for _, p := range all {
					p.close()
					stopped = time.Now()
					p.program = program
					c.start(p)
				}
				return stopped
			}
			c.start(all...)
			all[0].wantSizes("at first", Sizes{Queries: cachedSizes})
			c.eventually("all values are stored", func() bool { return all[1].stats().Entries == cachedSizes })

			roll("")
			time.Sleep(3 * time.Second)
			all[1].wantSizes("after a restart", Sizes{})
			if strings.Contains(all[1].log.String(), "release_ended") {
				t.Error("a restart of the same binary has ended a release")
			}

			stopped := roll(next)
			all[2].wantSizes("just after the deploy", Sizes{Wrong: cachedSizes})
			time.Sleep(time.Until(stopped.Add(time.Minute)))
			all[2].wantSizes("a minute after the deploy", Sizes{Queries: cachedSizes})
			for _, p := range all {
				if strings.Contains(p.log.String(), "invalidation_gap") {
					t.Errorf("%s has taken a Close for a crash, which also causes reloads", p.addr)
				}
			}
		})
	}
}
