package discovery_test

import (
	"net"
	"strings"
	"testing"

	"github.com/inelpandzic/imdgo/internal/membership/discovery"
)

func TestListenTakesFirstFreePort(t *testing.T) {
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	listen := func(addr string) (net.Listener, error) { return net.Listen("tcp", addr) }
	addr := taken.Addr().String()
	l, name, err := discovery.Listen(listen, []discovery.Endpoint{{addr, addr}, {"localhost:0", "127.0.0.1:0"}})
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	if _, port, _ := net.SplitHostPort(l.Addr().String()); name != "localhost:"+port {
		t.Errorf("node listens on %v, but its name is %q", l.Addr(), name)
	}
	if _, _, err := discovery.Listen(listen, []discovery.Endpoint{{addr, addr}}); err == nil ||
		!strings.Contains(err.Error(), addr) {
		t.Errorf("Listen() with a port in use = %v, want an error that names the address", err)
	}
}
