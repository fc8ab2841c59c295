//go:build !linux

package subprocess

import "os/exec"

// KillOnParentExit does nothing, because only Linux supports it.
func KillOnParentExit(*exec.Cmd) {}
