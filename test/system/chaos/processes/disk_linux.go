package processes

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// diskSize is the size of a disk. It should be at least eight times the memory budget.
const diskSize = 256 << 20

// disk is a node's file system, backed by an image file.
type disk struct{ image, mount string }

// newDisk creates and mounts a disk. The calling process needs a private mount namespace.
func newDisk(dir, node string) (*disk, error) {
	d := &disk{image: filepath.Join(dir, node+".image"), mount: filepath.Join(dir, node)}
	f, err := os.Create(d.image)
	if err != nil {
		return nil, err
	}
	if err := errors.Join(f.Truncate(diskSize), f.Close(), os.MkdirAll(d.mount, 0o700),
		runTool("mkfs.ext4", "-q", "-E", "lazy_itable_init=1,lazy_journal_init=1", d.image)); err != nil {
		return nil, err
	}
	return d, d.attach()
}

// attach mounts the disk. The kernel flushes unsynced data only after 30 seconds.
func (d *disk) attach() error { return runTool("mount", "-o", "loop,commit=30", d.image, d.mount) }

// cutPower discards everything that was not synced. No process may be using the disk.
func (d *disk) cutPower() error {
	synced := d.image + ".kept"
	err := runTool("cp", "--sparse=always", d.image, synced)
	if err == nil {
		err = runTool("umount", d.mount)
	}
	if err == nil {
		err = os.Rename(synced, d.image)
	}
	if err == nil {
		err = d.attach()
	}
	if err == nil {
		err = d.free() // if the deletion of the filler file was not synced, it has reappeared
	}
	return err
}

// fill creates a filler file that uses up all free space.
func (d *disk) fill() error {
	var s unix.Statfs_t
	if err := unix.Statfs(d.mount, &s); err != nil {
		return err
	}
	f, err := os.Create(d.filler())
	if err != nil {
		return err
	}
	defer f.Close()
	for size := int64(s.Bfree) * s.Bsize; size >= s.Bsize; size /= 2 { // the file system reserves some blocks
		info, err := f.Stat()
		if err != nil {
			return err
		}
		for from := info.Size(); unix.Fallocate(int(f.Fd()), 0, from, size) == nil; from += size {
		}
	}
	return nil
}

// free deletes the file that fill created, if it exists.
func (d *disk) free() error {
	if err := os.Remove(d.filler()); !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return nil
}

func (d *disk) filler() string { return filepath.Join(d.mount, "filler") }

func runTool(name string, args ...string) error {
	if out, err := exec.Command(name, args...).CombinedOutput(); err != nil {
		return fmt.Errorf("%s %q: %w: %s", name, args, err, out)
	}
	return nil
}
