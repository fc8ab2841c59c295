package logstore

import (
	"errors"
	"fmt"
	"io"
	"os"
	"sync"

	"github.com/hashicorp/raft"
)

// boltStore is a raftboltdb.BoltStore.
type boltStore interface {
	raft.LogStore
	raft.StableStore
	io.Closer
}

// Durable is a raft.LogStore and a raft.StableStore in one bbolt file. When a write returns, it
// is on disk.
//
// Raft cannot go on without an entry of its log, or after it has forgotten a vote. bbolt does not
// verify the data that it reads. OpenDurable therefore verifies the whole file:
//   - the links between the pages, see integrityCheck
//   - the checksum of each entry and each value
//   - the last entry, see tailRecord
//   - the number of the last transaction, see lastTxFile
type Durable struct {
	path             string
	store            boltStore
	file             *os.File // opened by store
	limit            int64
	onFull           func()
	onFailure        func(error)
	waitDisconnected func() bool
	onWriteError     func(error) bool

	writeMu sync.Mutex // held during a transaction, guards writes
	writes

	readers sync.RWMutex // read-locked while something is read from the file

	mu sync.RWMutex // guards extent
	extent
}

// writes is the state of the transactions.
type writes struct {
	rootPage []byte // a buffer of the page size
	lastTx   *lastTxFile
	tx       uint64 // the last transaction
	broken   error  // if set, every write returns it
	locked   bool   // bbolt panicked and may hold its locks
	lastSum  uint32 // the checksum of the last entry
}

// extent describes the entries in the file.
type extent struct {
	first   uint64  // the index of the first entry, 0 if the log is empty
	removed int64   // the size of the entries that were deleted before first
	ends    []int64 // for each entry the size of the log up to its end, removed included
	pin     uint64  // DeleteRange keeps the entries above pin; 0 if there is no pin
	largest int64   // the size of the largest entry
	pages   pageCounts
}

// DurableConfig configures a [Durable].
type DurableConfig struct {
	Path        string
	Incarnation uint64 // the only incarnation that may use the file
	Cluster     uint64 // the cluster that the file must belong to
	Create      bool   // create the file; otherwise it must exist
	Limit       int64  // in bytes, for OnFull
	// OnFull is called after entries were stored if the log is larger than Limit. It must not
	// call the log, which is locked.
	OnFull func()
	// OnFailure is called if the file is unusable. It must end the node, and return without
	// waiting for that. It may be called more than once.
	OnFailure func(error)
	// WaitDisconnected is called after OnFailure where raft would end the process on an error.
	// It returns true when no other node can hear this node: then the result of the call that
	// failed does not matter. It returns false if raft has not started yet.
	WaitDisconnected func() bool
	// OnWriteError is called if a write has failed and left the file unchanged. It returns true if it
	// has freed disk space, and the write is then tried once more. It must not call the log. It may
	// be nil.
	OnWriteError func(error) (freed bool)
}

// commit runs a transaction. The caller holds writeMu, or is the only user of the file.
//
// If commit returns an error, there are two cases. Either the file is unchanged, for example
// because the disk is full. Or the file is unusable, and commit has called onFailure: bbolt found
// damage, or wrote a meta and could not sync it, so that the outcome is unknown.
func (d *Durable) commit(transaction func() error) error {
	err := d.commitOnce(transaction)
	if err != nil && d.broken == nil && d.onWriteError(err) {
		return d.commitOnce(transaction)
	}
	return err
}

func (d *Durable) commitOnce(transaction func() error) error {
	if d.broken != nil {
		return d.broken
	}
	err := guarded(transaction)
	d.locked = errors.Is(err, ErrDamaged)
	next := d.tx + 1
	found, metaErr := readMeta(d.file, int64(next%2)*int64(len(d.rootPage)))
	switch {
	case metaErr == nil && err == nil && found.Tx == next:
		d.tx = next
		d.countPages(found)
		if tx, err := found.transaction(d.file, d.rootPage); err == nil {
			_ = d.lastTx.write(tx) // if it fails, the file names an older transaction, which is valid
		}
		return nil
	case metaErr == nil && err != nil && found.Tx == d.tx-1 && !d.locked:
		return err // the meta was not written
	case metaErr == nil && err == nil:
		err = damaged("transaction %d is in the place of transaction %d: another process wrote to the file",
			found.Tx, next)
	}
	d.broken = fmt.Errorf("%s is unusable: %w", d.path, errors.Join(err, metaErr))
	d.onFailure(d.broken)
	return d.broken
}

// view runs a function that reads from the file.
func (d *Durable) view(f func() error) error {
	d.readers.RLock()
	defer d.readers.RUnlock()
	return f()
}

// Close closes the file.
func (d *Durable) Close() error {
	d.writeMu.Lock()
	defer d.writeMu.Unlock()
	d.broken = fmt.Errorf("%s: %w", d.path, os.ErrClosed)
	var err error
	if d.locked {
		release(d.file)
	} else {
		err = guarded(d.store.Close)
	}
	return errors.Join(err, d.lastTx.close())
}
