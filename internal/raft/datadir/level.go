package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"

	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
	"github.com/inelpandzic/imdgo/internal/transport"
)

// An older release cannot read the files of a later one. It moves them into the subdirectory
// "later-release", and joins as another incarnation. It deletes them when it has received the
// entries. Until then, the later release can take them back.
//
// The process can end at any moment, so the place of the identity says what counts:
//
//   - If the subdirectory has an identity, the files beside the subdirectory count for nothing.
//   - Otherwise the files in both places belong to the identity of the directory.

const (
	laterName   = "later-release"
	droppedName = "later-release.dropped"
)

// levels describes the level of the files.
type levels struct {
	level    atomic.Uint32            // as on disk
	raisedBy string                   // the release that has raised the level
	later    atomic.Pointer[identity] // of the files that were put aside; nil: there are none
}

// Raise records that the directory is about to get files of a level. When Raise returns, the level
// is on disk.
func (d *Dir) Raise(to uint8) error {
	if uint32(to) <= d.level.Load() {
		return nil
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	id := d.describe(d.cluster, false)
	if to <= id.Level {
		return nil // another group was faster
	}
	id.Level, id.Release = to, d.release
	if err := d.store(id); err != nil {
		return err
	}
	d.raisedBy = d.release
	d.level.Store(uint32(to))
	return nil
}

// Later returns an error if the files of a later release wait in the directory. It says what to do
// if there is no cluster to join.
func (d *Dir) Later() error {
	id := d.later.Load()
	if id == nil {
		return nil
	}
	return fmt.Errorf("the data directory %s belongs to imdgo %s, a later release: if no other member runs, start "+
		"%[2]s here, or delete the directory to begin empty", d.path, transport.Printable(id.Release))
}

// DropLater deletes the files of a later release, if there are any.
func (d *Dir) DropLater() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.later.Load() == nil {
		return nil
	}
	dropped := filepath.Join(d.path, droppedName)
	if err := os.Rename(filepath.Join(d.path, laterName), dropped); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	d.later.Store(nil)
	return errors.Join(Sync(d.path), os.RemoveAll(dropped))
}

// sortReleases puts the files of a later release aside, or takes them back if this release can read
// them.
func (d *Dir) sortReleases() error {
	later := filepath.Join(d.path, laterName)
	if err := os.RemoveAll(filepath.Join(d.path, droppedName)); err != nil {
		return err
	}
	if id, err := readIdentity(filepath.Join(later, "identity")); err == nil {
		if err := eachFile(d.path, os.RemoveAll); err != nil {
			return err
		}
		if id.Level > protocol.Newest {
			d.later.Store(&id)
			return nil
		}
		if err := moveIdentity(later, d.path); err != nil {
			return err
		}
	} else if !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	switch id, err := readIdentity(d.identityPath()); {
	case err != nil:
		return nil // the caller reads the file again
	case id.Level <= protocol.Newest:
		if err := moveFiles(later, d.path); errors.Is(err, fs.ErrNotExist) {
			return nil // as nearly always
		} else if err != nil {
			return err
		}
		return os.Remove(later)
	case id.Cluster == "" && !id.Keeps: // nothing counts, and Identity empties the directory
		return nil
	default:
		d.later.Store(&id)
		if err := os.MkdirAll(later, 0o700); err != nil {
			return err
		}
		if err := moveFiles(d.path, later); err != nil {
			return err
		}
		return moveIdentity(d.path, later)
	}
}

// eachFile calls f for the files of an incarnation in a directory, apart from the identity. The
// directory may have files of others, such as lost+found. So later releases must keep to these
// names.
func eachFile(dir string, f func(path string) error) error {
	files, err := os.ReadDir(dir)
	for _, file := range files {
		name := file.Name()
		if err == nil && (strings.HasPrefix(name, "raft.db") || name == "snapshots" || name == "partitions" ||
			name == "next") {
			err = f(filepath.Join(dir, name))
		}
	}
	return err
}

func moveFiles(from, to string) error {
	err := eachFile(from, func(path string) error { return os.Rename(path, filepath.Join(to, filepath.Base(path))) })
	if err != nil {
		return err
	}
	return errors.Join(Sync(to), Sync(from))
}

// moveIdentity first makes sure that all former changes of both directories are on disk.
func moveIdentity(from, to string) error {
	if err := errors.Join(Sync(from), Sync(to)); err != nil {
		return err
	}
	return errors.Join(os.Rename(filepath.Join(from, "identity"), filepath.Join(to, "identity")), Sync(to), Sync(from))
}
