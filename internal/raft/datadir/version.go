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

// After a downgrade, the data directory may hold files in a protocol version that the running release
// cannot read. The node moves them to the subdirectory "later-release" and joins as a new incarnation. It
// deletes them once it has received the cluster's data. If the newer release is started again before then,
// it moves them back.
//
// The process can crash at any point, so the location of the identity file determines which files are
// valid:
//   - If the subdirectory contains an identity file, the files outside it are obsolete.
//   - Otherwise, the files in both places belong to the top-level identity file.

const (
	newerDirName   = "later-release"         // holds the files of a newer release
	droppedDirName = "later-release.dropped" // newerDirName is renamed to this before it is deleted
)

// versionState tracks the protocol version of the files.
type versionState struct {
	version       atomic.Uint32            // the protocol version in the identity file
	raisedBy      string                   // the imdgo release that last raised version
	newerIdentity atomic.Pointer[identity] // identity file in newerDirName; nil if there is none
}

// RaiseProtocolVersion durably records that files of the given protocol version are about to be written.
func (d *Dir) RaiseProtocolVersion(version uint8) error {
	if uint32(version) <= d.version.Load() {
		return nil
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	id := d.buildIdentity(d.cluster, false)
	if version <= id.ProtocolVersion {
		return nil // another Raft group raised it concurrently
	}
	id.ProtocolVersion = version
	id.Release = d.release
	if err := d.storeIdentity(id); err != nil {
		return err
	}
	d.raisedBy = d.release
	d.version.Store(uint32(version))
	return nil
}

// NewerReleaseError returns an error if files of a newer release have been set aside. The error tells the operator what
// to do if there is no cluster to join.
func (d *Dir) NewerReleaseError() error {
	id := d.newerIdentity.Load()
	if id == nil {
		return nil
	}
	return fmt.Errorf("data directory %s was written by a newer release (imdgo %s): if no other member is running, "+
		"start %[2]s here, or delete the directory to start empty", d.path, transport.Sanitize(id.Release))
}

// DropNewerRelease deletes any files of a newer release that have been set aside.
func (d *Dir) DropNewerRelease() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.newerIdentity.Load() == nil {
		return nil
	}
	dropped := filepath.Join(d.path, droppedDirName)
	if err := os.Rename(filepath.Join(d.path, newerDirName), dropped); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	d.newerIdentity.Store(nil)
	return errors.Join(Sync(d.path), os.RemoveAll(dropped))
}

// moveNewerReleaseFiles sets aside the files of a newer release, or restores them if this release can read them.
func (d *Dir) moveNewerReleaseFiles() error {
	newerDir := filepath.Join(d.path, newerDirName)
	if err := os.RemoveAll(filepath.Join(d.path, droppedDirName)); err != nil {
		return err
	}
	if id, err := readIdentity(filepath.Join(newerDir, "identity")); err == nil {
		if err := eachFile(d.path, os.RemoveAll); err != nil {
			return err
		}
		if id.ProtocolVersion > protocol.Newest {
			d.newerIdentity.Store(&id)
			return nil
		}
		if err := moveIdentity(newerDir, d.path); err != nil {
			return err
		}
	} else if !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	id, err := readIdentity(d.identityPath())
	switch {
	case err != nil:
		return nil // load reads the file again and handles the error
	case id.ProtocolVersion <= protocol.Newest:
		if err := moveFiles(newerDir, d.path); errors.Is(err, fs.ErrNotExist) {
			return nil // the common case
		} else if err != nil {
			return err
		}
		return os.Remove(newerDir)
	case id.Cluster == "" && !id.RetainsPartitions: // the files are obsolete, and Identity removes them
		return nil
	default:
		d.newerIdentity.Store(&id)
		if err := os.MkdirAll(newerDir, 0o700); err != nil {
			return err
		}
		if err := moveFiles(d.path, newerDir); err != nil {
			return err
		}
		return moveIdentity(d.path, newerDir)
	}
}

// eachFile calls f for each file in dir that belongs to an incarnation, except the identity file. The
// directory may contain unrelated files such as lost+found, so files are matched by name, and future releases
// must keep these names.
func eachFile(dir string, f func(path string) error) error {
	files, err := os.ReadDir(dir)
	for _, file := range files {
		name := file.Name()
		isLog := strings.HasPrefix(name, "raft.db")
		isSubdirectory := name == "snapshots" || name == "partitions" || name == "next"
		if err == nil && (isLog || isSubdirectory) {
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

// moveIdentity moves the identity file, after syncing all earlier changes to both directories.
func moveIdentity(from, to string) error {
	if err := errors.Join(Sync(from), Sync(to)); err != nil {
		return err
	}
	return errors.Join(os.Rename(filepath.Join(from, "identity"), filepath.Join(to, "identity")), Sync(to), Sync(from))
}
