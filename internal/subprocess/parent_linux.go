package subprocess

import (
	"os/exec"
	"syscall"
)

// KillOnParentExit makes the kernel kill the child when this process exits. On other systems, a child exits
// when its standard input is closed, unless it is suspended.
func KillOnParentExit(cmd *exec.Cmd) {
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
}
