package failover

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/wait"
)

const (
	// minCampaignDelay is the minimum time that a voter waits for the preferred candidate to win before it
	// campaigns itself. The actual delay is random, and up to twice as long.
	minCampaignDelay = 350 * time.Millisecond
	// leaderPollInterval is how often a waiting voter checks whether a leader was elected.
	leaderPollInterval = 5 * time.Millisecond
	// campaignStagger spaces out the campaigns of voters that rejected the same candidate. The voters
	// campaign in the order of their IDs, this far apart.
	campaignStagger = 10 * time.Millisecond
	// duelWindow is how long after its campaign a voter does not hurry because it rejected a candidate. Two voters
	// that each win a lagging voter's vote would otherwise reject and depose each other forever.
	duelWindow = 2 * time.Second
	// minElectionBackoff and maxElectionBackoff bound the time after an election during which this node
	// does not probe a silent leader. On an overloaded machine, back-to-back elections would leave no time
	// for work.
	minElectionBackoff = time.Second
	maxElectionBackoff = 8 * time.Second
)

// leaderLoss describes why a group needs a new leader.
type leaderLoss struct {
	leader            transport.NodeID // the unresponsive leader; empty if no leader is known
	rejectedCandidate bool             // this node denied its vote to a candidate with an older log
}

// replaceLeader campaigns if the group lacks a leader and it is this node's turn.
//
// To avoid split votes, only the preferred candidate, which is the voter with the smallest ID, campaigns
// immediately. Another voter campaigns if it rejected a candidate with an older log, or if there is
// still no leader after a delay.
func (d *Detector) replaceLeader(ctx context.Context, g *Group, lost leaderLoss) {
	g.nextProbe = time.Now().Add(leaderSilenceTimeout)
	if !g.Servers().IsVoter(g.ID()) {
		return
	}
	rank := g.rank()
	leaderless := true
	if !lost.rejectedCandidate {
		rank, leaderless = d.probeVoters(ctx, g.Replica, lost.leader, false)
		if leader, known := g.Leader(); known && leader.ID() != lost.leader {
			return // a leader was elected during the probe, as in a leadership transfer
		}
	}
	if !leaderless {
		return
	}
	if lost.leader != "" {
		d.cfg.Log.Warn("leader is unreachable", "event", "leader_lost", "group", g.Number(), "leader", lost.leader)
	}
	isDue := d.awaitTurn(ctx, g, rank, lost)
	if isDue {
		g.lastCampaign = time.Now()
		d.Campaign(ctx, g)
	}
	g.backoff = min(2*g.backoff, maxElectionBackoff)
	if lost.leader == "" || time.Since(g.lastElection) > 2*g.backoff {
		g.backoff = minElectionBackoff
	}
	g.lastElection = time.Now()
}

// awaitTurn waits until this node may campaign. rank is the number of voters that take precedence over it.
// awaitTurn returns false if a leader was elected, or if this node lost contact with the majority.
// Campaigning without a majority would only raise its term, which would later depose the elected leader.
//
// A candidate's request does not show that a majority is in reach. It may be so late that the others have long since
// elected that candidate, as when they replace a slow leader.
func (d *Detector) awaitTurn(ctx context.Context, g *Group, rank int, lost leaderLoss) bool {
	start := time.Now()
	delay := time.Duration(0)
	mayHurry := time.Since(g.lastCampaign) >= duelWindow
	if rank > 0 || (lost.rejectedCandidate && !mayHurry) {
		delay = minCampaignDelay + rand.N(minCampaignDelay)
	}
	quorumReachable := delay == 0 && !lost.rejectedCandidate // the caller has just probed
	for {
		waited := time.Since(start)
		hadContact := g.SinceContact() < waited // a leader made contact, or this node voted
		_, known := g.Leader()
		hasLeader := g.IsLeader() || (hadContact && known)
		if ctx.Err() != nil || hasLeader {
			return false
		}
		// This node rejected a candidate with an older log, so it need not wait for that candidate any
		// longer. Other voters may have rejected it too, so stagger the campaigns by rank.
		rejected := g.rejectedCandidate.Swap(false) || lost.rejectedCandidate
		if rejected && mayHurry {
			lost.rejectedCandidate = false
			delay = min(delay, waited+time.Duration(max(0, rank-1))*campaignStagger)
		}
		switch {
		case waited < delay:
			wait.Sleep(ctx, min(leaderPollInterval, delay-waited))
		case hadContact: // give the other candidate time
			start = time.Now()
			delay = minCampaignDelay + rand.N(minCampaignDelay)
			quorumReachable = false
		case quorumReachable:
			return true
		default:
			_, quorumReachable = d.probeVoters(ctx, g.Replica, lost.leader, true)
			if !quorumReachable {
				return false
			}
		}
	}
}

// rank returns the number of voters with a smaller ID. Unlike probeVoters, it also counts unresponsive voters.
func (g *Group) rank() (rank int) {
	for _, id := range g.Servers().Voters() {
		if id < g.ID() {
			rank++
		}
	}
	return rank
}

// Campaign starts an election with this node as the candidate, unless it is ineligible to lead the group.
func (d *Detector) Campaign(ctx context.Context, g *Group) {
	mayCampaign := g.role.prepareCampaign(ctx, d, g)
	if !mayCampaign {
		return
	}
	if err := g.Campaign(ctx); err != nil {
		d.cfg.Log.Debug("failed to campaign", "group", g.Number(), "error", err)
	}
}
