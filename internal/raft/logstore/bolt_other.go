//go:build !(386 || amd64 || arm || arm64 || ppc64 || ppc64le || s390x)

package logstore

import (
	"errors"
	"fmt"
	"os"
	"runtime"
)

// DurableSupported reports whether this architecture supports Durable; see bolt.go.
const DurableSupported = false

var errKeyNotFound = errors.New("not found")

func openBolt(string, int, func(string, int, os.FileMode) (*os.File, error)) (boltStore, error) {
	return nil, fmt.Errorf("raft-boltdb does not support %s", runtime.GOARCH)
}
