package delay

import (
	"errors"
	"net"
	"net/netip"
	"os"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo/internal/subprocess"
	"github.com/inelpandzic/imdgo/internal/testutil/testnet"
)

const (
	childEnv = "IMDGO_DELAY_CHILD"
	oneWay   = 30 * time.Millisecond
)

// The test runs itself again in the namespace, where the handshake of a connection takes one round trip.
func TestPacketsTakeTheDelayEachWay(t *testing.T) {
	if os.Getenv(childEnv) != "" {
		checkHandshake(t)
		return
	}
	probe := new(testnet.Network)
	if err := errors.Join(probe.Check(Local), probe.Close()); err != nil {
		t.Skip(err)
	}
	var output subprocess.Output
	cmd := subprocess.Command([]string{childEnv + "=1"}, "-test.run", t.Name())
	cmd.Stdout = &output
	stop, err := Start(cmd, oneWay)
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(cmd.Wait(), stop()); err != nil {
		t.Errorf("%v\n%s", err, &output)
	}
}

func checkHandshake(t *testing.T) {
	const port = 7000
	listener, err := net.Listen("tcp", netip.AddrPortFrom(Local, port).String())
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	start := time.Now()
	conn, err := net.DialTimeout("tcp", netip.AddrPortFrom(Remote, port).String(), 10*time.Second)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if took := time.Since(start); took < 2*oneWay {
		t.Errorf("the handshake took %v, want at least %v", took, 2*oneWay)
	}
}
