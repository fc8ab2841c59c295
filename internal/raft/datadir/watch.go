package datadir

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"time"
)

// watchPause is the time between two looks at the files. A look takes about 10 µs.
const watchPause = 500 * time.Millisecond

// usedFile is a file or directory that an incarnation uses.
type usedFile struct {
	path string
	info os.FileInfo
}

// Watch calls [Dir.Check] every half second. It returns the first error, or nil when ctx is done.
func (d *Dir) Watch(ctx context.Context) error {
	looks := time.NewTicker(watchPause)
	defer looks.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-looks.C:
			if err := d.Check(); err != nil {
				return err
			}
		}
	}
}

// Check returns an error if somebody has deleted, moved or replaced the directory or its files
// since [Dir.Record]. The system lets this process keep writing to such files, and no restart finds
// what was written.
func (d *Dir) Check() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.check()
}

func (d *Dir) check() error {
	for _, f := range d.used {
		now, err := os.Stat(f.path)
		if errors.Is(err, fs.ErrNotExist) || err == nil && d.isOpen(f.path) && !os.SameFile(f.info, now) {
			return lost(f.path)
		}
	}
	return nil
}

// ReplaceLog calls replace, which puts another file at [Dir.LogPath] and opens it. [Dir.Check] then
// expects that file.
func (d *Dir) ReplaceLog(replace func() error) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if err := d.check(); err != nil {
		return err
	}
	if err := replace(); err != nil || d.used == nil {
		return err
	}
	return d.recordLocked()
}

// isOpen reports whether this process keeps a file open. Only such a file is certain to stay the
// same for os.SameFile. FAT, FUSE and some overlay file systems number a file anew when it has left
// the cache of the system.
func (d *Dir) isOpen(path string) bool { return path == d.path || path == d.LogPath() }

func lost(path string) error {
	return fmt.Errorf("%s was deleted, moved or replaced while this node used it: "+
		"move the data directory back, or remove the rest of it, and restart the node", path)
}

// Record records the files that an incarnation uses, for [Dir.Check].
func (d *Dir) Record() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.recordLocked()
}

func (d *Dir) recordLocked() error {
	var used []usedFile
	for _, path := range []string{d.path, d.identityPath(), d.LogPath(), d.snapshotsPath()} {
		info, err := os.Stat(path)
		if err != nil {
			return lost(path)
		}
		os.SameFile(info, info) // on Windows, the first comparison looks the file up
		used = append(used, usedFile{path, info})
	}
	d.used = used
	return nil
}
