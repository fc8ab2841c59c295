package integration

import (
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/internal/subprocess"
)

// Each case runs in a child process whose root directory holds only these files. The limit is 512 MiB.
func TestBudgetFollowsTheCgroup(t *testing.T) {
	const (
		limit = "536870912\n"
		pod   = "/system.slice/containerd.service/kubepods-pod1.slice:cri-containerd:abc"
		v1    = " /sys/fs/cgroup/memory ro - cgroup cgroup rw,memory\n"
		v2    = "1 0 0:1 / /sys/fs/cgroup ro - cgroup2 cgroup rw\n"
	)
	for _, c := range []struct {
		name, mountinfo, cgroup string
		files                   map[string]string
		unreadable              bool
	}{
		{name: "v2", mountinfo: v2, cgroup: "0::/\n", files: map[string]string{"memory.max": limit}},
		{name: "v1_parent", mountinfo: "1 0 0:1 /ecs/a" + v1, cgroup: "4:memory:/ecs/a\n", files: map[string]string{
			"memory/memory.limit_in_bytes": "9223372036854771712\n",
			"memory/memory.stat":           "hierarchical_memory_limit " + limit}},
		{name: "colon_v1", mountinfo: "1 0 0:1 " + pod + v1, cgroup: "4:memory:" + pod + "\n",
			files: map[string]string{"memory/memory.limit_in_bytes": limit}},
		{name: "colon_v2", mountinfo: v2, cgroup: "0::" + pod + "\n",
			files: map[string]string{pod + "/memory.max": limit}},
		{name: "memory_high", mountinfo: v2, cgroup: "0::/shop.service\n",
			files: map[string]string{"shop.service/memory.max": "max\n", "shop.service/memory.high": limit}},
		{name: "unreadable", mountinfo: v2, cgroup: "0::/\n", unreadable: true,
			files: map[string]string{"memory.max": "?\n"}},
		{name: "unreadable_memory_high", mountinfo: v2, cgroup: "0::/\n", unreadable: true,
			files: map[string]string{"memory.high": "?\n"}},
		{name: "memory_high_of_parent", mountinfo: v2, cgroup: "0::" + pod + "\n",
			files: map[string]string{pod + "/memory.max": "1073741824\n", "system.slice/memory.high": limit}},
		{name: "memory_high_in_mounted_subtree", mountinfo: "1 0 0:1 /a /sys/fs/cgroup ro - cgroup2 cgroup rw\n",
			cgroup: "0::/a/b\n", files: map[string]string{"b/memory.high": limit}},
	} {
		t.Run(c.name, func(t *testing.T) {
			if root := os.Getenv("IMDGO_TEST_ROOT"); root != "" {
				if err := syscall.Chroot(root); err != nil {
					t.Skipf("user namespaces are restricted: %v", err)
				}
				log := new(subprocess.Output)
				cache := newSingleNode(t, imdgo.WithLogger(slog.New(slog.NewTextHandler(log, nil))))
				budget := cache.Stats().BudgetBytes >> 20
				warned := strings.Contains(log.String(), "memory_limit_unreadable")
				if warned != c.unreadable || (budget != 102 && !c.unreadable) {
					t.Errorf("budget = %d MiB, want 102 or a warning; log:\n%s", budget, log)
				}
				return
			}
			root := t.TempDir()
			write := func(name, content string) {
				name = filepath.Join(root, name)
				ok(t, os.MkdirAll(filepath.Dir(name), 0o755))
				ok(t, os.WriteFile(name, []byte(content), 0o644))
			}
			write("proc/self/mountinfo", c.mountinfo)
			write("proc/self/cgroup", c.cgroup)
			for name, content := range c.files {
				write("sys/fs/cgroup/"+name, content)
			}
			child := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
			child.Env = []string{"IMDGO_TEST_ROOT=" + root}
			child.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWUSER,
				UidMappings: []syscall.SysProcIDMap{{HostID: os.Getuid(), Size: 1}}}
			if out, err := child.CombinedOutput(); child.ProcessState == nil {
				t.Skipf("no user namespaces: %v", err)
			} else if err != nil {
				t.Errorf("%s", out)
			}
		})
	}
}
