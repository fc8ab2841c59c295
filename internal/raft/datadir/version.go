package datadir

import (
	"fmt"

	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
	"github.com/inelpandzic/imdgo/internal/transport"
)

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

// checkVersion returns an error if this release cannot read the directory. Only the operator may remove the files,
// because they may be the last copy of the entries.
func (d *Dir) checkVersion(id identity) error {
	if id.ProtocolVersion <= protocol.Newest {
		return nil
	}
	return fmt.Errorf("data directory %s has protocol version %d, but this release reads only up to %d: "+
		"run imdgo %s or later; or, to roll back while the other instances run, remove the directory on one "+
		"instance at a time, and wait for WaitReady before the next",
		d.path, id.ProtocolVersion, protocol.Newest, transport.Sanitize(id.Release))
}
