package subprocess_test

import (
	"net"
	"sync"
	"testing"

	"github.com/inelpandzic/imdgo/internal/subprocess"
)

func TestAddrsAreFreeWhileChildrenStart(t *testing.T) {
	var starter sync.WaitGroup
	t.Cleanup(starter.Wait)
	starter.Go(func() {
		for t.Context().Err() == nil {
			p, err := subprocess.Start(subprocess.Command([]string{childEnv + "=1"}))
			if err != nil {
				t.Error(err)
				return
			}
			p.Kill()
		}
	})
	for range 150 {
		addrs, err := subprocess.FreeAddrs(1)
		if err != nil {
			t.Fatal(err)
		}
		listener, err := net.Listen("tcp", addrs[0])
		if err != nil {
			t.Fatal(err)
		}
		if err := listener.Close(); err != nil {
			t.Fatal(err)
		}
	}
}
