package membership

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/wait"
)

const (
	// minPatience is the minimum time that a voter gives the nominee, and the maximum is twice
	// that.
	minPatience = 350 * time.Millisecond
	// turnPause is the time between two looks whether there is a leader.
	turnPause = 5 * time.Millisecond
	// turn is the time that a voter gives each voter before it if they have refused the same
	// candidate.
	turn = 10 * time.Millisecond
	// minRest and maxRest bound the time after an election in which this node asks after no silent
	// leader. On an overloaded machine, one election after the other would leave no time for work.
	minRest = time.Second
	maxRest = 8 * time.Second
)

// missedLeader says why a group needs another leader.
type missedLeader struct {
	address raft.ServerAddress // of the leader that this node misses; "": it knows none
	refused bool               // this node has refused a candidate, which has asked the voters before
}

// replaceLeader lets this node stand for election, if its group has no leader, and if it is this
// node's turn.
//
// One voter stands at once: the nominee, which has the smallest ID. If all stood, they would split
// the votes. Another voter stands if it has refused a candidate whose log is older, or if there is
// no leader after some time.
func (d *detector) replaceLeader(ctx context.Context, w *watched, missed missedLeader) {
	w.calm = time.Now().Add(maxSilence)
	if suffrage, ok := w.Suffrage(); !ok || suffrage != raft.Voter {
		return
	}
	rank, leaderless := w.rank(), true
	if !missed.refused {
		rank, leaderless = d.isLeaderless(ctx, w.Replica, missed.address, false)
	}
	if !leaderless {
		return
	}
	if missed.address != "" {
		d.cfg.Log.Warn("the leader is dead", "event", "leader_lost", "group", w.Number(), "leader", missed.address)
	}
	if d.awaitTurn(ctx, w, rank, missed) {
		d.stand(ctx, w)
	}
	if w.rest = min(2*w.rest, maxRest); missed.address == "" || time.Since(w.elected) > 2*w.rest {
		w.rest = minRest
	}
	w.elected = time.Now()
}

// awaitTurn waits until this node may stand for election. It returns false if there is a leader, or
// if this node has been cut off meanwhile. As a candidate, it would begin terms that depose the
// next leader.
func (d *detector) awaitTurn(ctx context.Context, w *watched, rank int, missed missedLeader) bool {
	began, patience := time.Now(), time.Duration(0)
	if rank > 0 {
		patience = minPatience + rand.N(minPatience)
	}
	confirmed := patience == 0 // the voters have just answered
	for {
		waited := time.Since(began)
		heard := w.SinceContact() < waited // from a leader, or this node has voted
		_, known := w.Leader()
		if ctx.Err() != nil || w.IsLeader() || heard && known {
			return false
		}
		// the nominee's log is older, and others may have refused the nominee, too
		if w.refused.Swap(false) || missed.refused {
			missed.refused, patience = false, min(patience, waited+time.Duration(max(0, rank-1))*turn)
		}
		switch {
		case waited < patience:
			wait.Pause(ctx, min(turnPause, patience-waited))
		case heard: // the other candidate has its turn
			began, patience, confirmed = time.Now(), minPatience+rand.N(minPatience), false
		case confirmed:
			return true
		default:
			if _, confirmed = d.isLeaderless(ctx, w.Replica, missed.address, true); !confirmed {
				return false
			}
		}
	}
}

// rank returns the number of voters with a smaller ID.
func (w *watched) rank() (rank int) {
	for _, s := range w.Servers() {
		if s.Suffrage == raft.Voter && s.ID < w.ServerID() {
			rank++
		}
	}
	return rank
}

// stand makes this node a candidate.
func (d *detector) stand(ctx context.Context, w *watched) {
	if w.IsHome() && d.isClosing() { // a partition may have no other node that can lead
		return
	}
	if !w.IsHome() && !w.IsFollower() { // a candidate that has lost would wait for Raft's timer
		_ = w.StepDown(ctx) // Campaign returns the same error
	}
	if err := w.Campaign(ctx); err != nil {
		d.cfg.Log.Debug("standing for election", "group", w.Number(), "error", err)
	}
}
