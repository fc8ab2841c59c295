package group

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/transport"
)

// rejectionCounter is a Membership that counts the stale candidates.
type rejectionCounter struct {
	noopMembership
	count int
}

func (c *rejectionCounter) RejectedStaleCandidate() { c.count++ }

// A candidate wins without this voter, whose copy of the vote request arrives after the new entries. If the voter took
// that for a stale candidate, it would campaign, and could defeat the target of the next leadership transfer.
func TestLateVoteRequestIsNoReasonToCampaign(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var rejections rejectionCounter
		_, r, _ := startReplica(t, &rejections)
		if err := r.Bootstrap(NewServers([]transport.NodeID{r.ID()}, nil)); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		logTerm := r.currentTerm()
		// Raft adopts a candidate's term before it rejects the request, so only the log shows that an election is over.
		if err := r.StepDown(t.Context()); err != nil {
			t.Fatal(err)
		}
		for term, want := range map[uint64]int{logTerm - 1: 0, logTerm: 0, logTerm + 1: 1} {
			rejections.count = 0
			r.Voting.onRejected(&raft.RequestVoteRequest{Term: term})
			if rejections.count != want {
				t.Errorf("request of term %d, log of term %d: got %d stale candidates, want %d", term, logTerm,
					rejections.count, want)
			}
		}
	})
}
