package logstore

import (
	"cmp"
	"os"

	"golang.org/x/sys/unix"
)

// punchHole deallocates a range of a file, which then reads as zeros.
func punchHole(f *os.File, offset, length int64) error {
	return unix.Fallocate(int(f.Fd()), unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, offset, length)
}

// availableSpace returns the bytes that an unprivileged process can still write to the file system of path.
func availableSpace(path string) (int64, bool) {
	var fs unix.Statfs_t
	if unix.Statfs(path, &fs) != nil || fs.Blocks == 0 { // some file systems have no size
		return 0, false
	}
	return int64(min(float64(fs.Bavail)*float64(cmp.Or(fs.Frsize, fs.Bsize)), 1<<62)), true
}
