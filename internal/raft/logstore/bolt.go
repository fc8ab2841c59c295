//go:build 386 || amd64 || arm || arm64 || ppc64 || ppc64le || s390x

package logstore

import (
	"os"

	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"
)

// DurableSupported reports whether this architecture supports Durable. raft-boltdb imports
// github.com/boltdb/bolt to convert old files. That module builds only on the architectures in
// this file's build constraint.
const DurableSupported = true

var errKeyNotFound = raftboltdb.ErrKeyNotFound

// openBolt opens the bbolt database at path, using openFile to open the underlying file. An existing file keeps its
// page size.
func openBolt(path string, pageSize int, openFile func(string, int, os.FileMode) (*os.File, error)) (boltStore, error) {
	return raftboltdb.New(raftboltdb.Options{
		Path:                    path,
		MsgpackUseNewTimeFormat: true,
		BoltOptions: &bbolt.Options{
			Timeout:      lockTimeout,
			FreelistType: bbolt.FreelistMapType,
			PageSize:     pageSize,
			OpenFile:     openFile,
			// Without NoGrowSync, bbolt extends each file by up to 16 MiB in advance. That works around
			// ext3 and ext4 before Linux 3.6, whose fdatasync did not persist the size of a file.
			NoGrowSync: true,
		},
	})
}
