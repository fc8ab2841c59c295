// Package datadir locks a node's data directory and stores the node's identity in it.
//
//	identity    the node's address, incarnation and cluster
//	raft.db     the log and the votes; raft.db.lasttx records its last transaction
//	snapshots/  the snapshots that precede the log
//	partitions/ the same files for each partition
//
// An incarnation lasts for as long as a node keeps its log and its vote; see [transport.Incarnation]. Raft
// relies on a node never forgetting a vote or an acknowledged entry, so the identity must stay consistent
// with the rest of the directory:
//   - A new incarnation first writes an identity without a cluster, which invalidates everything
//     else in the directory. The node then removes the old files, creates raft.db and starts Raft.
//     If the process exits before joining a cluster, the next one starts another incarnation. Only
//     partition files can survive that; see [Dir.Invalidate].
//   - The other nodes know an incarnation by its address, so a directory with data is an error at any other.
//   - The cluster ID is recorded before any member of that cluster may send Raft messages to this
//     incarnation, so raft.db never holds a vote that would be discarded. It is written to raft.db
//     first, so that a directory that mixes the files of two clusters is detected on startup.
//   - An identity with a cluster is an error if raft.db is missing or belongs to another
//     incarnation. So is a raft.db without an identity.
//   - [Dir.Replace] writes the next incarnation's files to the subdirectory "next", commits them by
//     writing the new identity, and then moves them into place. If the process exits during the
//     move, the next one completes it.
//   - [Dir.Clear] empties the directory as a new incarnation does, and removes the identity last.
//   - The identity records the highest protocol version of any file. A release that does not
//     support that version rejects the directory.
package datadir

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
	"github.com/inelpandzic/imdgo/internal/raft/logstore"
	"github.com/inelpandzic/imdgo/internal/transport"
)

// lockTimeout is how long Open waits for another process to release the directory. A process takes up to a
// second to shut down.
const lockTimeout = 2 * time.Second

// NoPort is the name of a node that does not listen on a port, and so cannot be dialed.
const NoPort = "local:6701"

// ErrCorrupt indicates that the identity file is corrupt or missing.
var ErrCorrupt = errors.New("corrupt data directory")

// Dir is an open data directory. It is safe for concurrent use.
type Dir struct {
	path        string
	addr        string                // the address that other nodes dial
	clusterName string                // empty for the default name
	replaced    []transport.ClusterID // the clusters that the node's cluster replaced in recoveries
	splitBrain  []transport.ClusterID // see [Dir.SplitBrain]
	release     string                // the running imdgo release
	lock        *os.File              // the directory itself, locked until Close

	mu          sync.Mutex // guards the fields below, and is held while they are persisted
	incarnation transport.Incarnation
	cluster     transport.ClusterID // if 0, the next call to Identity starts a new incarnation
	watched     []watchedFile       // the files that Check expects, starting with the directory

	keepPartitions bool          // the next incarnation inherits the partition files; see Invalidate
	version        atomic.Uint32 // the protocol version in the identity file; read without mu
	raisedBy       string        // the imdgo release that last raised version
}

// Path returns the path of the directory.
func (d *Dir) Path() string { return d.path }

// LogPath returns the path of the file that holds the log and the votes.
func (d *Dir) LogPath() string { return LogPathIn(d.path) }

// LogPathIn is like [Dir.LogPath] for an arbitrary directory.
func LogPathIn(dir string) string { return filepath.Join(dir, "raft.db") }

// PartitionsPath returns the directory that holds the incarnation's partition files.
func (d *Dir) PartitionsPath() string { return filepath.Join(d.path, "partitions") }

func (d *Dir) identityPath() string  { return filepath.Join(d.path, "identity") }
func (d *Dir) snapshotsPath() string { return filepath.Join(d.path, "snapshots") }

// Open opens and locks a data directory, creating it if necessary. addr is the node's address, and release is
// the running imdgo release. Open does not change a directory that belongs to another node or a newer release.
func Open(path, addr, clusterName, release string) (*Dir, error) {
	path, err := filepath.Abs(path) // the process may change its working directory
	if err != nil {
		return nil, fmt.Errorf("resolving data directory path: %w", err)
	}
	if err := create(path, Sync); err != nil {
		return nil, fmt.Errorf("creating data directory: %w", err)
	}
	lock, err := lockDirectory(path, lockTimeout)
	if err != nil {
		return nil, err
	}
	d := &Dir{path: path, addr: addr, release: release, lock: lock}
	d.version.Store(protocol.First)
	if clusterName != transport.DefaultClusterName {
		d.clusterName = clusterName
	}
	if err := d.load(); err != nil {
		return nil, errors.Join(err, d.Close())
	}
	return d, nil
}

// create creates a directory and its missing ancestors. It syncs the parent of each new one, or a power failure could
// lose the directory with all its synced files.
func create(path string, sync func(dir string) error) error {
	parent := filepath.Dir(path)
	_, err := os.Stat(path)
	if !errors.Is(err, fs.ErrNotExist) || parent == path {
		return os.MkdirAll(path, 0o700) // fails unless it is a directory
	}
	if err := create(parent, sync); err != nil {
		return err
	}
	if err := os.MkdirAll(path, 0o700); err != nil {
		return err
	}
	err = sync(parent)
	if e, ok := errors.AsType[*fs.PathError](err); ok && e.Op == "open" {
		return nil // a process may be allowed to write to a directory that it cannot read
	}
	return err
}

// Close releases the directory for other processes.
func (d *Dir) Close() error { return d.lock.Close() }

// load reads the identity file, checks that it belongs to this node, and completes an interrupted Replace.
func (d *Dir) load() error {
	id, err := readIdentity(d.identityPath())
	if errors.Is(err, fs.ErrNotExist) {
		return d.expectEmpty()
	}
	if err != nil {
		return err
	}
	if err := d.checkVersion(id); err != nil {
		return err
	}
	if err := d.checkOwner(id); err != nil {
		return err
	}
	d.keepPartitions = id.RetainsPartitions
	d.raisedBy = id.Release
	d.version.Store(uint32(id.ProtocolVersion))
	d.incarnation, d.cluster, err = id.parse()
	if err != nil {
		return err
	}
	var splitBrainErr error
	d.replaced, err = parseClusters(id.Replaced)
	d.splitBrain, splitBrainErr = parseClusters(id.SplitBrain)
	err = errors.Join(err, splitBrainErr)
	if err != nil {
		return fmt.Errorf("%s: %w: %w", d.identityPath(), ErrCorrupt, err)
	}
	if d.cluster != 0 && id.ClusterName != "" && id.ClusterName != d.clusterName {
		return fmt.Errorf("data directory %s belongs to cluster %q, not %q: set "+
			"WithClusterName(%q), or remove the directory",
			d.path, id.ClusterName, cmp.Or(d.clusterName, transport.DefaultClusterName), id.ClusterName)
	}
	if id.Moving {
		return d.finishReplace()
	}
	if d.cluster == 0 || id.ClusterName == d.clusterName {
		return nil
	}
	return d.writeIdentity(d.cluster) // the user has named a previously unnamed cluster
}

// checkOwner returns an error if the directory holds the data of a node with another address.
func (d *Dir) checkOwner(id identity) error {
	hasData := id.Cluster != "" || id.RetainsPartitions
	if !hasData || id.Name == d.addr {
		return nil
	}
	advice := fmt.Sprintf("run the instance at that address, with WithAdvertiseAddr(%q)", id.Name)
	if id.Name == NoPort {
		advice = "omit WithMembers, WithBindAddr and WithAdvertiseAddr"
	}
	return fmt.Errorf("data directory %s belongs to instance %s, not %s: %s, or remove the directory to start as a "+
		"new instance", d.path, id.Name, d.addr, advice)
}

// writeIdentity persists the current identity with the given cluster.
func (d *Dir) writeIdentity(cluster transport.ClusterID) error {
	return d.storeIdentity(d.buildIdentity(cluster, false))
}

// buildIdentity returns the current identity with the given cluster. moving is true while Replace moves files
// into place.
func (d *Dir) buildIdentity(cluster transport.ClusterID, moving bool) identity {
	id := newIdentity(d.addr, d.incarnation, cluster)
	id.ClusterName = d.clusterName
	id.Moving = moving
	id.RetainsPartitions = d.keepPartitions && cluster == 0
	id.Replaced = formatClusters(d.replaced)
	id.SplitBrain = formatClusters(d.splitBrain)
	id.ProtocolVersion = uint8(d.version.Load())
	id.Release = d.raisedBy
	return id
}

func (d *Dir) storeIdentity(id identity) error {
	if err := id.write(d.identityPath()); err != nil {
		return fmt.Errorf("writing to data directory: %w", err)
	}
	return nil
}

// expectEmpty returns an error if a directory that has no identity file contains a log or snapshots.
func (d *Dir) expectEmpty() error {
	for _, path := range []string{d.LogPath(), d.snapshotsPath()} {
		if _, err := os.Lstat(path); !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("%w: %s exists, but identity file %s is missing", ErrCorrupt, path,
				d.identityPath())
		}
	}
	return nil
}

// Identity returns the incarnation that owns the directory, and its cluster. If that
// incarnation never joined a cluster or was invalidated, Identity empties the directory and starts a new
// incarnation, whose cluster is 0.
func (d *Dir) Identity() (transport.Incarnation, transport.ClusterID, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.cluster == 0 {
		if err := d.startIncarnation(); err != nil {
			return 0, 0, err
		}
	}
	return d.incarnation, d.cluster, nil
}

// Invalidate retires the current incarnation. The next call to Identity starts a new one, which inherits
// the partition files if keepPartitions is set. If this process then exits before joining a cluster, the
// next process inherits them too.
func (d *Dir) Invalidate(keepPartitions bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.cluster = 0
	d.keepPartitions = keepPartitions
}

// startIncarnation persists a new incarnation without a cluster, and then removes the previous one's files.
// The caller must hold mu.
func (d *Dir) startIncarnation() error {
	d.incarnation = transport.NewIncarnation()
	d.cluster = 0
	d.watched = nil
	d.replaced = nil
	d.splitBrain = nil
	if !d.keepPartitions {
		d.raisedBy = ""
		d.version.Store(protocol.First)
	}
	if err := d.writeIdentity(0); err != nil {
		return err
	}
	err := errors.Join(logstore.Remove(d.LogPath()), os.RemoveAll(d.snapshotsPath()), os.RemoveAll(d.stagingPath()))
	if !d.keepPartitions {
		err = errors.Join(err, os.RemoveAll(d.PartitionsPath()))
	}
	err = errors.Join(err, Sync(d.path))
	if err != nil {
		return fmt.Errorf("emptying data directory: %w", err)
	}
	return nil
}

// Join durably records that the incarnation has joined a cluster.
func (d *Dir) Join(incarnation transport.Incarnation, cluster transport.ClusterID) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if incarnation != d.incarnation {
		return fmt.Errorf("data directory %s: incarnation %s is no longer current", d.path, incarnation)
	}
	if err := d.writeIdentity(cluster); err != nil {
		return err
	}
	d.cluster = cluster
	return nil
}

// Clear removes everything from the directory. The incarnation must no longer be running.
func (d *Dir) Clear() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.keepPartitions = false
	if err := d.startIncarnation(); err != nil {
		return err
	}
	if err := os.Remove(d.identityPath()); err != nil {
		return fmt.Errorf("emptying data directory: %w", err)
	}
	return Sync(d.path)
}
