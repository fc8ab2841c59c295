//go:build unix

package transport

import (
	"net"
	"os"
	"sync"
	"syscall"
)

// direct makes the system calls of a TCP connection by itself. Its fields spare each call three
// allocations.
type direct struct {
	raw     syscall.RawConn // nil: the connection is of another kind
	in, out call
	reading sync.Mutex // guards in
}

// call is one system call on a socket that does not wait.
type call struct {
	try   func(fd uintptr) (done bool)
	bytes []byte
	n     int
	err   error
}

func (d *direct) init(c net.Conn) {
	// A type that wraps a TCP connection may count, delay or change its bytes.
	if tcp, ok := c.(*net.TCPConn); ok {
		d.raw, _ = tcp.SyscallConn() // which fails only if tcp is nil
	}
	d.in.try = func(fd uintptr) bool {
		for d.in.err = syscall.EINTR; d.in.err == syscall.EINTR; {
			d.in.n, d.in.err = sysRead(int(fd), d.in.bytes)
		}
		return d.in.err != syscall.EAGAIN
	}
	d.out.try = func(fd uintptr) bool {
		d.out.n, d.out.err = sysWrite(int(fd), d.out.bytes)
		return true
	}
}

// read is c.Read.
func (d *direct) read(c net.Conn, b []byte) (int, error) {
	if d.raw == nil || len(b) == 0 {
		return c.Read(b)
	}
	d.reading.Lock()
	defer d.reading.Unlock()
	d.in.bytes = b
	err := d.raw.Read(d.in.try)
	d.in.bytes = nil
	switch {
	case err == nil && d.in.err != nil:
		return 0, &net.OpError{Op: "read", Net: "tcp", Source: c.LocalAddr(), Addr: c.RemoteAddr(),
			Err: os.NewSyscallError("read", d.in.err)}
	case err == nil && d.in.n > 0:
		return d.in.n, nil
	}
	return c.Read(b) // the end, or a deadline: package net has the usual error for it
}

// write returns the number of bytes that the kernel has taken at once. It ignores errors, because
// the write of the other bytes fails as well. Only one goroutine may write at a time.
func (d *direct) write(b []byte) int {
	if d.raw == nil || len(b) == 0 {
		return 0
	}
	d.out.bytes = b
	err := d.raw.Write(d.out.try)
	if d.out.bytes = nil; err != nil || d.out.err != nil {
		return 0
	}
	return d.out.n
}
