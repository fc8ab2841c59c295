package group

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/raft/datadir"
	"github.com/inelpandzic/imdgo/internal/raft/logstore"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/snapshot"
)

// sealedFile is the name of the empty file that marks a replica as sealed.
const sealedFile = "stopped"

// markSealed prevents the replica in dir from running again after a restart.
func markSealed(dir string) error {
	return errors.Join(os.MkdirAll(dir, 0o700), // the directory may have been deleted
		os.WriteFile(filepath.Join(dir, sealedFile), nil, 0o600), datadir.Sync(dir))
}

// IsSealed reports whether the replica in dir is sealed.
func IsSealed(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, sealedFile))
	return err == nil
}

// BelongsTo reports whether the replica in dir was written by the given incarnation.
func BelongsTo(dir string, incarnation transport.Incarnation) bool {
	return logstore.BelongsTo(datadir.LogPathIn(dir), uint64(incarnation))
}

func isCorrupt(err error) bool {
	return errors.Is(err, datadir.ErrCorrupt) || errors.Is(err, logstore.ErrCorrupt) ||
		errors.Is(err, snapshot.ErrCorrupt)
}

// WithAdvice appends instructions for the operator to err if it reports that the data directory dir is
// corrupt. It returns other errors unchanged.
func WithAdvice(err error, dir string) error {
	if !isCorrupt(err) {
		return err
	}
	return fmt.Errorf("%w; remove %s to rejoin the cluster as a new node", err, dir)
}

// IsIncomplete reports whether err means that a replica is corrupt, or is missing part of its log or state.
func IsIncomplete(err error) bool {
	return isCorrupt(err) || errors.Is(err, ErrNoReplica) || errors.Is(err, errStateDropped) ||
		errors.Is(err, raft.ErrLogNotFound)
}

// raiseProtocolVersion records that the data directory, if any, contains data in the given protocol version, so that
// an older release can tell that it cannot use it. It must be called before any such data is stored.
func (g *Group) raiseProtocolVersion(version uint8) error {
	if g.metadata.dir == nil {
		return nil
	}
	return g.metadata.dir.RaiseProtocolVersion(version)
}

// watchDirectory starts a task that stops the node if files disappear from its data directory. It lists the files
// before it starts the task, because a write can be acknowledged before the task first runs.
func (r *Replica) watchDirectory(dir *datadir.Dir) {
	err := dir.RecordFiles()
	r.life.tasks.Go(func() {
		if err == nil {
			err = dir.Watch(r.life.ctx)
		}
		if err != nil {
			r.life.onFailure(err)
		}
	})
}
