//go:build !unix

package wire

import "net"

// atOnce would write to a socket without waiting. Go offers that only on Unix.
type atOnce struct{}

func (atOnce) write(net.Conn, []byte) int { return 0 }
