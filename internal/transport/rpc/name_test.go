package rpc

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo/internal/transport"
)

// sharedName is a node, and two processes with the name m: one that has moved, and one at its old address.
type sharedName struct {
	node, moved, other *testNode
	member             transport.Incarnation // the one that node considers a member, or 0
}

// withSharedName runs f once with a node that dials m, and once with a node that m dials.
func withSharedName(t *testing.T, f func(*testing.T, *network, *sharedName)) {
	for _, name := range []string{"a", "z"} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, n *network) {
				s := new(sharedName)
				s.node = n.add(t, name, func(c *Config) {
					c.IsMember = func(id transport.NodeID) bool { return id.Incarnation() == s.member }
				})
				s.moved = n.add(t, "moved", func(c *Config) { c.Addr, c.DialAddr = "m", "moved" })
				s.other = n.add(t, "m")
				f(t, n, s)
			})
		})
	}
}

// contact reports whether from gets a response from the node.
func (s *sharedName) contact(from *testNode) bool {
	ctx, cancel := context.WithTimeout(context.Background(), 2*helloTimeout)
	defer cancel()
	err := from.Ping(ctx, s.node.cfg.Addr)
	synctest.Wait()
	return err == nil
}

// wantHolder checks that the name m leads to want, and keeps its connection while the other process makes contact.
func (s *sharedName) wantHolder(t *testing.T, want, rejected *testNode) {
	t.Helper()
	before, _ := s.node.peer("m", true).connection()
	if s.contact(rejected) {
		t.Error("the other process got a response")
	}
	now, _ := s.node.peer("m", true).connection()
	if now == nil || now != before || now.remote.Incarnation != want.incarnation {
		t.Error("the connection was replaced")
	}
	if got, err := s.node.Identify(t.Context(), "m"); got != want.incarnation {
		t.Errorf("Identify() = %v, %v, want %v", got, err, want.incarnation)
	}
}

func TestMovedMemberKeepsItsName(t *testing.T) {
	withSharedName(t, func(t *testing.T, _ *network, s *sharedName) {
		s.member = s.moved.incarnation
		if !s.contact(s.other) || !s.contact(s.moved) {
			t.Fatal("a name that no member holds must go to the process that claims it")
		}
		s.wantHolder(t, s.moved, s.other)
	})
}

func TestMemberKeepsNameOfMovedForeignProcess(t *testing.T) {
	withSharedName(t, func(t *testing.T, _ *network, s *sharedName) {
		s.member = s.other.incarnation
		if !s.contact(s.moved) {
			t.Fatal("no response")
		}
		s.node.peer("m", true) // the node has called that name
		s.node.MarkForeign("m", s.moved.incarnation)
		if !s.contact(s.other) {
			t.Fatal("a name that no member holds must go to the process that claims it")
		}
		s.wantHolder(t, s.other, s.moved)
	})
}

// A node that has yet to join knows no members.
func TestForeignProcessReplacesNoConnection(t *testing.T) {
	withSharedName(t, func(t *testing.T, _ *network, s *sharedName) {
		if err := s.node.Ping(t.Context(), "m"); err != nil {
			t.Fatal(err)
		}
		s.node.MarkForeign("m", s.other.incarnation)
		if _, _, err := s.node.RoundTrip(t.Context(), "moved", false, Recipient{}, nil); err != nil {
			t.Fatal(err)
		}
		time.Sleep(helloTimeout) // the attempts that were under way end
		s.wantHolder(t, s.moved, s.other)
	})
}

func TestDeadMemberGivesUpItsName(t *testing.T) {
	withSharedName(t, func(t *testing.T, n *network, s *sharedName) {
		s.member = s.moved.incarnation
		if !s.contact(s.moved) {
			t.Fatal("no response")
		}
		n.losePower()
		s.moved.Close()
		for start := time.Now(); !s.contact(s.other); time.Sleep(checkInterval) {
			if time.Since(start) > 2*maxSilentChecks*checkInterval {
				t.Fatal("the idle connection to the dead member still holds its name")
			}
		}
	})
}
