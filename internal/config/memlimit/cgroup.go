package memlimit

import (
	"errors"
	"fmt"
	"io/fs"
	"math"
	"path"
	"strconv"
	"strings"
)

// memoryHigh returns the lowest memory.high of this process's cgroup and its ancestors, or 0 if there is none.
// Above that value, which systemd calls MemoryHigh, the kernel throttles a process almost to a halt. It exists
// only in version 2 of cgroups, and automemlimit does not read it. root is the root of the file system.
func memoryHigh(root fs.FS) (int64, error) {
	dirs, err := cgroupDirs(root)
	if errors.Is(err, fs.ErrNotExist) { // not Linux
		return 0, nil
	} else if err != nil {
		return 0, err
	}
	lowest := uint64(math.MaxInt64)
	for _, dir := range dirs {
		data, err := fs.ReadFile(root, path.Join(".", dir, "memory.high"))
		text := strings.TrimSpace(string(data))
		if errors.Is(err, fs.ErrNotExist) || text == "max" {
			continue
		} else if err != nil {
			return 0, err
		}
		bytes, err := strconv.ParseUint(text, 10, 64)
		if err != nil {
			return 0, fmt.Errorf("%s/memory.high: %w", dir, err)
		}
		lowest = min(lowest, bytes)
	}
	return zeroIfUnlimited(int64(lowest)), nil
}

// cgroupDirs returns the directories of this process's version 2 cgroup, and of its visible ancestors. See
// cgroups(7) and proc_pid_mountinfo(5).
func cgroupDirs(root fs.FS) (dirs []string, err error) {
	cgroups, err := fs.ReadFile(root, "proc/self/cgroup")
	if err != nil {
		return nil, err
	}
	_, rest, found := strings.Cut("\n"+string(cgroups), "\n0::")
	if !found {
		return nil, nil
	}
	cgroup, _, _ := strings.Cut(rest, "\n")
	mounts, err := fs.ReadFile(root, "proc/self/mountinfo")
	if err != nil {
		return nil, err
	}
	unescape := strings.NewReplacer(`\040`, " ", `\134`, `\`).Replace
	for line := range strings.Lines(string(mounts)) {
		fields := strings.Fields(line)
		if len(fields) < 5 || !strings.Contains(line, " - cgroup2 ") {
			continue
		}
		mounted := unescape(fields[3])
		mountPoint := unescape(fields[4])
		below, ok := strings.CutPrefix(cgroup+"/", strings.TrimSuffix(mounted, "/")+"/")
		if !ok || strings.HasPrefix(below, "../") {
			continue
		}
		dirs = append(dirs, mountPoint)
		for dir := path.Clean("/" + below); dir != "/"; dir = path.Dir(dir) {
			dirs = append(dirs, path.Join(mountPoint, dir))
		}
	}
	return dirs, nil
}
