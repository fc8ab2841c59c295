package node

import (
	"net"
	"net/http"
	"runtime/debug"

	"github.com/inelpandzic/imdgo/bench/internal/service"
)

// Serve starts the HTTP service, which runs until the process exits, and reports its address. memoryLimit is like
// GOMEMLIMIT, in bytes; 0 means no limit.
func (h *Host) Serve(memoryLimit int64, addr *string) error {
	if memoryLimit > 0 {
		debug.SetMemoryLimit(memoryLimit)
	}
	debug.FreeOSMemory() // exclude the garbage from filling the cache from the measurement
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	go func() { _ = http.Serve(listener, service.Handler(h.node)) }() // if Serve fails, so do the clients
	*addr = listener.Addr().String()
	return nil
}
