//go:build unix

package wire

import (
	"net"
	"syscall"
)

// atOnce writes to a socket without waiting. Its fields spare each write three allocations.
type atOnce struct {
	raw     syscall.RawConn
	try     func(fd uintptr) bool
	bytes   []byte
	written int
}

// write returns the number of bytes that the kernel has taken. It ignores errors, because the
// write of the other bytes meets them again.
func (a *atOnce) write(c net.Conn, b []byte) int {
	if a.raw == nil {
		// A type that wraps a TCP connection may count, delay or change what it writes.
		tcp, ok := c.(*net.TCPConn)
		if !ok {
			return 0
		}
		raw, err := tcp.SyscallConn()
		if err != nil {
			return 0
		}
		a.raw, a.try = raw, func(fd uintptr) bool {
			a.written, _ = syscall.Write(int(fd), a.bytes)
			return true
		}
	}
	a.bytes, a.written = b, 0
	_ = a.raw.Write(a.try)
	a.bytes = nil
	return max(a.written, 0)
}
