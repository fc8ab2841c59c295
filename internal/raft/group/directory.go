package group

import (
	"context"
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

// A directory is the data directory of a node: a [datadir.Dir], or [noDirectory].
type directory interface {
	Path() string
	Join(transport.Incarnation, transport.ClusterID) error
	// RaiseProtocolVersion records that the directory contains data in the given protocol version, so that an older
	// release can tell that it cannot use it. It must be called before any such data is stored.
	RaiseProtocolVersion(uint8) error
	RecordFiles() error
	Watch(context.Context) error
}

// noDirectory is the directory of a node that keeps everything in memory.
type noDirectory struct{}

func (noDirectory) Path() string                                          { return "" }
func (noDirectory) Join(transport.Incarnation, transport.ClusterID) error { return nil }
func (noDirectory) RaiseProtocolVersion(uint8) error                      { return nil }
func (noDirectory) RecordFiles() error                                    { return nil }
func (noDirectory) Watch(context.Context) error                           { return nil }
