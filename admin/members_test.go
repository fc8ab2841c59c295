package admin

import (
	"fmt"
	"net/url"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/manage"
	"github.com/inelpandzic/imdgo/internal/manage/openapi"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
	"github.com/inelpandzic/imdgo/monitor"
)

// eventsNamed returns the events with a name that a node knows.
func eventsNamed(n *imdgotest.Node, name string) []monitor.Event {
	events, _, _ := manage.Of(n.Cache).Events(0)
	return slices.DeleteFunc(events, func(e monitor.Event) bool { return e.Name != name })
}

// loseResponses loses what one node sends to another in the next two seconds.
func loseResponses(c *imdgotest.Cluster, from, to *imdgotest.Node) {
	c.CutOneWay(from.Name, to.Name)
	time.AfterFunc(2*time.Second, func() {
		c.Reset(from.Name, to.Name)
		c.Heal()
	})
}

// A retry at the new leader could hand the leadership back to the member that the operator is about to stop.
func TestTransferHappensOnceAfterALostResponse(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, c *imdgotest.Cluster) {
		old := c.Leader()
		asker := c.Followers()[0]
		term := old.Cache.Stats().Term
		loseResponses(c, old, asker)
		operatorAt(t, asker).do("POST /v1/members/~any:transfer", "", 204)
		time.Sleep(5 * time.Second)
		if s := c.Leader().Cache.Stats(); c.Leader() == old || s.Term != term+1 {
			t.Errorf("%s leads in term %d, want another member than %s in term %d", s.NodeID, s.Term, old.Name, term+1)
		}
	})
}

// A member that loses its connection during a transfer probes the old leader, which no longer leads. It must not depose
// the new one for that.
func TestTransferHappensOnceDuringAConnectionReset(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, c *imdgotest.Cluster) {
		for _, link := range [][2]string{{"n1", "n2"}, {"n1", "n3"}, {"n2", "n3"}} {
			c.Delay(link[0], link[1], time.Millisecond)
		}
		for round := range 18 {
			old := c.Leader()
			asker := c.Followers()[round%2]
			term := asker.Cache.Stats().Term
			delay := time.Duration(round/2)*time.Millisecond + time.Millisecond/2
			time.AfterFunc(delay, func() { c.Reset(old.Name, asker.Name) })
			check(t, asker.Cache.Cluster().TransferLeadership(t.Context(), ""))
			time.Sleep(time.Second)
			if now := asker.Cache.Stats().Term; now != term+1 {
				t.Fatalf("after a reset at %v, the term has risen from %d to %d, want one election", delay, term, now)
			}
		}
	})
}

func TestRemovalSucceedsAfterALostResponse(t *testing.T) {
	inCluster(t, 5, func(t *testing.T, c *imdgotest.Cluster) {
		leader := c.Leader()
		asker := c.Followers()[0]
		dead := c.Followers()[1]
		request := "DELETE /v1/members/" + url.PathEscape(dead.Cache.Stats().NodeID)
		c.Kill(dead.Name)
		loseResponses(c, leader, asker)
		operatorAt(t, asker).do(request, "", 204)
		if members := leader.Cache.Cluster().Members(); len(members) != 4 {
			t.Errorf("there are %d members, want 4", len(members))
		}
		time.Sleep(3 * time.Second) // until the asker knows of the removal
		operatorAt(t, asker).do(request, "", 409)
	})
}

func TestTransferFromAFormerLeaderIsRejected(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, c *imdgotest.Cluster) {
		operator := operatorAt(t, c.Followers()[0])
		before := c.Leader().Cache.Stats()
		request := "POST /v1/members/~any:transfer?from=" + url.QueryEscape(before.NodeID)
		operator.do(request, "", 204)
		operator.do(request, "", 409)
		operator.refuse("POST /v1/members/~any:transfer?from=", "", "must name a member")
		if term := c.Leader().Cache.Stats().Term; term != before.Term+1 {
			t.Errorf("the term is %d, want %d", term, before.Term+1)
		}
	})
}

func TestTransferToAMemberThatHangs(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, c *imdgotest.Cluster) {
		leader := c.Leader()
		target := c.Followers()[0]
		c.Isolate(target.Name)
		defer c.Heal()
		_, response := operatorAt(t, leader).do("POST /v1/members/"+target.Name+":transfer", "", 504)
		if !strings.Contains(response, "is unreachable") || strings.Contains(response, "safe to retry") {
			t.Errorf("got %s, want the cause, and no advice that contradicts an unknown outcome", response)
		}
		failures := eventsNamed(leader, "leadership_transfer_failed")
		successes := eventsNamed(leader, "leadership_transferred")
		if len(failures) != 1 || len(successes) != 0 {
			t.Errorf("got the events %v and %v, want one failure", failures, successes)
		}
	})
}

// The request reaches the leader, but the member that sent it hears of nothing.
func TestUnconfirmedTransferIsNotCalledFailed(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, c *imdgotest.Cluster) {
		old := c.Leader()
		asker := c.Followers()[0]
		target := c.Followers()[1]
		c.Delay(old.Name, asker.Name, 10*time.Millisecond)
		time.AfterFunc(15*time.Millisecond, func() { c.Isolate(asker.Name) })
		defer c.Heal()
		operatorAt(t, asker).do("POST /v1/members/"+target.Name+":transfer", "", 504)
		if role := target.Cache.Stats().Role; role != monitor.RoleLeader {
			t.Fatalf("the target is a %v, want the leader", role)
		}
		failures := eventsNamed(asker, "leadership_transfer_failed")
		transfers := eventsNamed(asker, "leadership_transferred")
		if len(failures) != 0 || len(transfers) != 1 || transfers[0].Details["outcome"] != "unknown" {
			t.Errorf("got the events %v and %v, want one transfer with an unknown outcome", failures, transfers)
		}
	})
}

// To a member that is cut off, all others seem unreachable, in each group that it leads.
func TestOnlyTheSilentMemberIsCalledUnreachable(t *testing.T) {
	for _, role := range []string{"leader", "follower"} {
		t.Run(role, func(t *testing.T) {
			inCluster(t, 3, func(t *testing.T, c *imdgotest.Cluster) {
				m, err := imdgo.OpenPartitionedMap[string, int](c.Node("n1").Cache, "numbers")
				check(t, err)
				check(t, m.Set(t.Context(), "k", 1))
				silent := c.Leader()
				if role == "follower" {
					silent = c.Followers()[0]
				}
				id := silent.Cache.Stats().NodeID
				c.Isolate(silent.Name)
				time.Sleep(18 * time.Second)
				c.Heal()
				time.Sleep(20 * time.Second)
				wantOneAbsence(t, c, id)
			})
		})
	}
}

// wantOneAbsence checks that the events on all members say that only one member was unreachable, and has returned.
func wantOneAbsence(t *testing.T, c *imdgotest.Cluster, id string) {
	t.Helper()
	for _, n := range c.Nodes() {
		for _, name := range []string{"member_unreachable", "member_reachable"} {
			if events := eventsNamed(n, name); len(events) != 1 || events[0].Details["node"] != id {
				t.Errorf("%s has %v, want one %s about %s", n.Name, events, name, id)
			}
		}
	}
}

func TestAbsenceThatSpansAnElection(t *testing.T) {
	for _, afterElection := range []time.Duration{0, 5 * time.Second} {
		inCluster(t, 3, func(t *testing.T, c *imdgotest.Cluster) {
			silent := c.Followers()[0]
			id := silent.Cache.Stats().NodeID
			c.Isolate(silent.Name)
			time.Sleep(5 * time.Second)
			check(t, c.Leader().Cache.Cluster().TransferLeadership(t.Context(), ""))
			time.Sleep(afterElection)
			c.Heal()
			time.Sleep(20 * time.Second)
			wantOneAbsence(t, c, id)
		})
	}
}

// The leader reaches both members, so only the partitions that they share suffer.
func TestCutBetweenFollowersHasAnEvent(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, c *imdgotest.Cluster) {
		m, err := imdgo.OpenPartitionedMap[string, int](c.Node("n1").Cache, "numbers")
		check(t, err)
		check(t, m.Set(t.Context(), "k", 1))
		time.Sleep(3 * time.Second)
		followers := c.Followers()
		c.CutOneWay(followers[0].Name, followers[1].Name)
		c.CutOneWay(followers[1].Name, followers[0].Name)
		defer c.Heal()
		time.Sleep(10 * time.Second)
		slow := eventsNamed(c.Leader(), "member_slow")
		if len(slow) == 0 || !strings.Contains(slow[0].Details["reason"], "its link to") {
			t.Errorf("got %v, want an event about the link", slow)
		}
		if blamed := eventsNamed(c.Leader(), "member_unreachable"); len(blamed) != 0 {
			t.Errorf("got %v, want no member to be called unreachable", blamed)
		}
	})
}

func TestAdviceFitsTheCluster(t *testing.T) {
	testtier.Standard(t)
	for _, test := range []struct {
		members, replicas int
		isDurable         bool
		want              string
	}{
		{1, 1, false, "its entries are lost"},
		{1, 1, true, "its entries stay in its data directory"},
		{2, 2, false, "Stop members gracefully"},
		{2, 2, true, "do not stop n1 or n2"},
		{3, 1, false, "its partitions lose their entries"},
		{3, 1, true, "its partitions are unavailable until it is back"},
		{5, 3, false, "safe to stop any one member"}, // a partition needs two of its three replicas
	} {
		t.Run(fmt.Sprint(test.members, test.replicas, test.isDurable), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				opts := []imdgotest.Option{imdgotest.WithCacheOptions(imdgo.WithReplicationFactor(test.replicas))}
				if test.isDurable {
					opts = append(opts, imdgotest.WithDataDirs(t.TempDir()))
				}
				n1 := imdgotest.NewCluster(t, test.members, opts...).Node("n1")
				m, err := imdgo.OpenPartitionedMap[string, int](n1.Cache, "numbers")
				check(t, err)
				check(t, m.Set(t.Context(), "k", 1))
				time.Sleep(3 * time.Second)
				var s openapi.Status
				operatorAt(t, n1).get("/v1/status", &s)
				got := strings.Replace(s.Headline+". "+s.Advice, "n2 or n1", "n1 or n2", 1)
				if !strings.Contains(got, test.want) {
					t.Errorf("got %q, want it to contain %q", got, test.want)
				}
			})
		})
	}
}

func TestOnlyVoterIsNotCalledTheOnlyMember(t *testing.T) {
	testtier.Standard(t)
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3, imdgotest.WithCacheOptions(imdgo.WithMaxVoters(1)))
		time.Sleep(5 * time.Second)
		var s openapi.Status
		operatorAt(t, c.Leader()).get("/v1/status", &s)
		if s.Headline != "Healthy, but do not stop "+c.Leader().Name || !strings.Contains(s.Advice, "only voter") {
			t.Errorf("got %q and %q, want advice to keep the only voter running", s.Headline, s.Advice)
		}
	})
}
