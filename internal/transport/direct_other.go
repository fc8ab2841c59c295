//go:build !unix

package transport

import "net"

// direct would write to a socket without waiting. Go offers that only on Unix.
type direct struct{}

func (*direct) init(net.Conn)                          {}
func (*direct) read(c net.Conn, b []byte) (int, error) { return c.Read(b) }
func (*direct) write([]byte) int                       { return 0 }
