//go:build !race

package transport

import (
	"syscall"
	"unsafe"
)

// maxRaw is the maximum number of bytes for a system call of which Go's scheduler knows nothing.
// The garbage collector cannot stop the program during such a call.
const maxRaw = 32 << 10

// An ordinary system call wakes a thread of Go's runtime, which watches whether the call blocks.
// These calls never block. In a process with little other work, that thread caused a fifth of the
// processor time of a write. The thread also preempts goroutines. It wakes up for that with the
// next timer, or with any other system call of the process.
func sysRead(fd int, b []byte) (int, error)  { return sysCall(syscall.SYS_READ, fd, b) }
func sysWrite(fd int, b []byte) (int, error) { return sysCall(syscall.SYS_WRITE, fd, b) }

func sysCall(trap uintptr, fd int, b []byte) (int, error) {
	var n uintptr
	var errno syscall.Errno
	if len(b) <= maxRaw {
		n, _, errno = syscall.RawSyscall(trap, uintptr(fd), uintptr(unsafe.Pointer(&b[0])), uintptr(len(b)))
	} else {
		n, _, errno = syscall.Syscall(trap, uintptr(fd), uintptr(unsafe.Pointer(&b[0])), uintptr(len(b)))
	}
	if errno != 0 {
		return 0, errno
	}
	return int(n), nil
}
