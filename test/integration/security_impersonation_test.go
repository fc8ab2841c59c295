package integration

import (
	"fmt"
	"maps"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/vmihailenco/msgpack/v5"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/membership"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
)

// A non-member sends requests that impersonate each member, claiming that its budget is tiny, that it is
// about to close, and that an operator is transferring the leadership. They have no effect, because only the
// connection identifies the sender.
func TestNonMemberCannotImpersonateMember(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 4, imdgotest.WithCacheOptions(imdgo.WithMaxVoters(3)))
		c.WaitReady()
		for i := range 100 {
			ok(t, c.Leader().Cache.Set(fmt.Sprint(i), make([]byte, 10_000)))
		}
		time.Sleep(3 * time.Second) // until all promotions are done
		state := func() (text string) {
			for _, n := range c.Nodes() {
				s := n.Cache.Stats()
				text += fmt.Sprintln(s.NodeID, s.Role, n.Cache.Count(), n.Cache.Readable())
			}
			return text
		}
		before, outsider := state(), newFaultyMember(t, c.Net(), "stranger", 1)
		for _, victim := range c.Nodes() {
			id := victim.Cache.Stats().NodeID
			name, text, _ := strings.Cut(id, "/")
			incarnation, err := transport.ParseIncarnation(text)
			ok(t, err)
			for _, to := range c.Nodes() {
				addr, _, _ := strings.Cut(to.Cache.Stats().NodeID, "/")
				for method, fields := range map[string]map[string]any{
					"status":   {},
					"demote":   {},
					"transfer": {"target": to.Cache.Stats().NodeID},
				} {
					fields["noSeeds"] = true
					number := outsider.request(rpc.KindMembership, method, fields)[0]
					claimed := map[string]any{"name": name, "incarnation": uint64(incarnation), "Name": name,
						"Incarnation": uint64(incarnation), "budget": 256 << 10}
					maps.Copy(fields, claimed)
					fields["Header"] = claimed
					b, err := outsider.call(addr, rpc.Recipient{Kind: rpc.KindMembership},
						append([]byte{number}, mustMarshal(fields)...))
					ok(t, err)
					var r membership.Ack
					ok(t, msgpack.Unmarshal(b, &r))
					if r.Cluster == 0 || method == "transfer" && !strings.Contains(r.Reason, "not a member") {
						t.Errorf("%s impersonating %s: %+v", method, id, r)
					}
				}
			}
		}
		time.Sleep(3 * time.Second)
		if after := state(); after != before {
			t.Errorf("before the requests:\n%safter them:\n%s", before, after)
		}
	})
}

func TestNonMemberCannotAcquireLease(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		outsider := newFaultyMember(t, c.Net(), "stranger", 1)
		body := outsider.request(rpc.KindLease, "await-load", map[string]any{"map": "m", "keys": []string{"k"}})
		_, err := outsider.call(nodeAddr(c.Leader().Cache), rpc.Recipient{Kind: rpc.KindLease}, body)
		if err == nil || !strings.Contains(err.Error(), "only members") {
			t.Errorf("got the error %v", err)
		}
	})
}
