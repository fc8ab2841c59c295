package suite

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/inelpandzic/imdgo/bench/internal/node"
)

// profile starts or stops the requested profiles on all nodes. The files of the node callersNode are labeled
// "callers". For workloads without callers, pass the leader.
func (r *Run) profile(ctx context.Context, c *cluster, name string, callersNode int, start bool) error {
	o := r.options
	if !o.CPUProfile && !o.MemProfile {
		return nil
	}
	if err := os.MkdirAll(o.Profiles, 0o755); err != nil {
		return err
	}
	for i, p := range c.processes {
		label := fmt.Sprintf("node%d", i)
		if i == callersNode {
			label = "callers"
		}
		path := filepath.Join(o.Profiles, fmt.Sprintf("%s-%s-%s", c.system.Name,
			strings.ReplaceAll(name, "/", "-"), label))
		var args node.ProfileArgs
		if start && o.CPUProfile {
			args.CPUProfilePath = path + ".cpu.pprof"
		}
		if !start && o.MemProfile {
			args.HeapProfilePath = path + ".mem.pprof"
		}
		if _, err := call[none](ctx, p, "Profile", args); err != nil {
			return err
		}
	}
	return nil
}
