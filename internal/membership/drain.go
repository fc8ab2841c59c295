package membership

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/encoding/value"
	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/wait"
)

const (
	// maxDrain is how long a drained member stays out of service if its process goes on.
	maxDrain = 15 * time.Minute
	// drainPause is the time between two looks whether a drained member leads, or has a copy of a
	// partition again.
	drainPause = 250 * time.Millisecond
	// turnName is the name of the record that says whose turn it is to be drained.
	turnName = "\x00drain"
)

// drain is the state of a member that an operator takes out of service.
type drain struct {
	ends  time.Time   // zero: the member waits for its turn
	empty atomic.Bool // the member has handed over everything
}

// drainRecord says which member may be drained. The replicated state has the latest turn. So every
// leader knows it, and of two members that take their turns together, only one succeeds.
//
// A turn is over when its member is not drained any more. So no member has to give its turn back,
// and it does not matter whether the process closes, crashes, restarts, or goes on.
type drainRecord struct {
	Member string    `msgpack:"member"` // the server ID
	Since  time.Time `msgpack:"since"`
}

// handleDrain takes this node out of service when it is the node's turn. It returns an error until
// the node has handed over everything.
func (st *Steering) handleDrain(ctx context.Context, target string) error {
	if target != string(st.home.ServerID()) {
		return refuse("the process with the node ID %s has ended, and the one at its address is %s", target,
			st.home.ServerID())
	}
	ctx, cancel := context.WithTimeout(ctx, exchangeTimeout)
	defer cancel()
	// The node says that it waits, and then takes its turn. In the other order, another member
	// could ask in between, and believe that the turn is over.
	if st.drain.CompareAndSwap(nil, new(drain)) {
		if err := st.takeTurn(ctx); err != nil {
			st.drain.Store(nil)
			return err
		}
		d := &drain{ends: st.cfg.Now().Add(maxDrain)}
		st.drain.Store(d)
		st.cfg.Log.Warn("an operator takes this node out of service", "event", "member_drained", "until", d.ends)
		st.drained <- d
	}
	switch d := st.drain.Load(); {
	case d == nil || d.ends.IsZero():
		return errors.New("the node waits for its turn")
	case !d.empty.Load():
		return errors.New("the node has not handed over everything yet")
	}
	return nil
}

// stayDrained hands over everything while this node is drained, again and again: after the death of
// a leader, this node may be elected. The drain ends with the incarnation, or after maxDrain.
//
// It also ends if another member has taken its turn. The schedule: this node is drained, and cut
// off. The cluster removes it, and another member is drained. Then this node joins again.
func (st *Steering) stayDrained(ctx context.Context) {
	elapsed := st.home.Clock().Source.Elapsed // also counts the time in which the process was suspended
	for {
		var d *drain
		select {
		case d = <-st.drained:
		case <-ctx.Done():
			return
		}
		for began := elapsed(); elapsed()-began < maxDrain && st.hasTurn(); wait.Pause(ctx, drainPause) {
			if ctx.Err() != nil {
				return // a node that closes does not return to service
			}
			d.empty.Store(st.cfg.HandOver(ctx, st.member))
		}
		st.drain.Store(nil)
		st.cfg.Log.Warn("this node is in service again, because its process still runs", "event", "drain_expired")
	}
}

// latestTurn returns the latest turn that this node knows, with its version. The version is 0 if
// there is none.
func (st *Steering) latestTurn() (t drainRecord, version uint64, err error) {
	b, version := st.home.Record(turnName).Load()
	if version == 0 {
		return t, 0, nil
	}
	if err := value.Unmarshal(b, maxMessage, &t); err != nil {
		return t, 0, fmt.Errorf("reading which member is drained: %w", err)
	}
	return t, version, nil
}

// hasTurn reports whether no other member has taken its turn after this one.
func (st *Steering) hasTurn() bool {
	t, version, _ := st.latestTurn()
	return version == 0 || t.Member == string(st.home.ServerID())
}

// takeTurn returns nil if this node may be drained now.
func (st *Steering) takeTurn(ctx context.Context) error {
	latest, version, err := st.latestTurn()
	if err == nil {
		err = st.isOver(ctx, latest)
	}
	if err != nil {
		return err
	}
	// The other member needs a turn to be drained. Then this node does not get the present one.
	if err := st.hasOtherInService(ctx); err != nil {
		return err
	}
	if l := st.member.leading(); l != nil {
		return l.handleTurn(ctx, st.home.ServerID(), version)
	}
	leader, ok := st.home.Leader()
	if !ok {
		return errs.ErrNoLeader
	}
	_, err = callGranted(ctx, st.peers, leader.Addr, methodDrainTurn, DrainTurnRequest{Version: version})
	return err
}

// handleTurn records that it is a member's turn to be drained, if the record still has the version
// that the member has read.
func (l *leading) handleTurn(ctx context.Context, member raft.ServerID, version uint64) error {
	b, err := value.Marshal(drainRecord{string(member), l.cfg.Now()})
	if err != nil {
		return err
	}
	switch taken, err := l.home.Record(turnName).Replace(ctx, version, b); {
	case err != nil:
		return fmt.Errorf("waiting for the turn to be drained: %w", err)
	case !taken:
		return errors.New("another member is drained first")
	}
	return nil
}

// isOver returns nil if a turn is over, and else an error that names its member. A member that does
// not answer may still be drained, until the cluster removes it.
func (st *Steering) isOver(ctx context.Context, t drainRecord) error {
	addr, incarnation, err := transport.SplitAddress(raft.ServerAddress(t.Member))
	if err != nil || addr == st.home.Name || !st.IsMember(raft.ServerID(t.Member)) {
		return nil
	}
	p := st.peers.poll(ctx, []string{addr})
	advice := "end its process first"
	if r, answers := p.responses[addr]; !answers && !p.refused(addr) {
		advice = "it does not answer, so remove it if its process has ended"
	} else if !answers || r.Incarnation != incarnation || !r.Draining {
		return nil
	}
	return fmt.Errorf("%s has been drained since %s UTC: %s", t.Member, t.Since.UTC().Format(time.TimeOnly), advice)
}

// hasOtherInService returns nil if another member is in service. It refuses the drain if no other
// process answers. A process that answers may have restarted, and will soon be in service.
func (st *Steering) hasOtherInService(ctx context.Context) error {
	err := refuse("no other member answers: start another one before, or close the node")
	for _, r := range st.peers.poll(ctx, st.list.everyAddress(ctx)).responses {
		switch {
		case r.Incarnation == st.home.Incarnation:
		case r.Cluster == st.home.Cluster() && !r.OutOfService:
			return nil
		default:
			err = errors.New("no other member is in service")
		}
	}
	return err
}
