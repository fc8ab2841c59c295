package failover

import (
	"context"
	"maps"
	"net"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
)

// Every restart of a peer adds an address, so a long-lived node must forget the ones that it no longer checks.
func TestActivityOfDepartedPeersIsPruned(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const departed, current, added = "a:1/0000000000000001", "b:1/0000000000000002", "a:1/0000000000000003"
		refuse := func(context.Context, string, bool) (net.Conn, transport.Incarnation, error) {
			return nil, 0, net.ErrClosed
		}
		pool := rpc.NewPool(rpc.Config{Addr: "self:1", Self: 9, Log: hclog.NewNullLogger(), Dial: refuse})
		defer pool.Close()
		d := New(Config{Pool: pool})
		defer d.tasks.Wait()
		d.silence(t.Context(), departed)
		time.Sleep(peerActivityTTL)
		d.silence(t.Context(), current)
		time.Sleep(time.Second)
		d.silence(t.Context(), added)
		got, want := slices.Sorted(maps.Keys(d.peerActivity)), []transport.NodeID{added, current}
		if !slices.Equal(got, want) {
			t.Errorf("the detector tracks %v, want %v", got, want)
		}
	})
}
