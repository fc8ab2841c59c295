//go:build !linux

package logstore

import (
	"errors"
	"os"
)

func punchHole(*os.File, int64, int64) error { return errors.ErrUnsupported }

func availableSpace(string) (int64, bool) { return 0, false }
