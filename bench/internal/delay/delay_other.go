//go:build !linux

package delay

import (
	"errors"
	"os/exec"
	"time"
)

// Start fails, because only Linux has network namespaces.
func Start(*exec.Cmd, time.Duration) (stop func() error, err error) {
	return nil, errors.ErrUnsupported
}
