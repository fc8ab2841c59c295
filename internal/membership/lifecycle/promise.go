package lifecycle

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/inelpandzic/imdgo/internal/membership/quorum"
	"github.com/inelpandzic/imdgo/internal/transport"
)

const (
	refusedTimeout = time.Second      // a bootstrapper that refuses connections for this long is gone
	silenceTimeout = 10 * time.Second // one that is silent for this long is gone, or is ignored
	maxIgnored     = 8                // bounds the list of ignored bootstrappers, which is part of every status
)

// Attempt identifies an attempt to bootstrap or recover a cluster.
type Attempt struct {
	Number uint64 `msgpack:"round"` // the number of the sender's latest bootstrap attempt
	// NextIncarnation is the sender's incarnation after its recovery, or 0 if the attempt is a bootstrap.
	NextIncarnation transport.Incarnation `msgpack:"nextIncarnation"`
}

// bootstrapper returns the incarnation to which the promises of sender's attempt are made.
func (a Attempt) bootstrapper(sender transport.NodeID) transport.NodeID {
	return transport.NewNodeID(sender.Name(), cmp.Or(a.NextIncarnation, sender.Incarnation()))
}

// A promise is a commitment to form a cluster with one node, the bootstrapper, and with no other. It does not simply
// time out, because the bootstrapper may be running a cluster behind a network partition.
type promise struct {
	to          transport.NodeID
	attempt     uint64                // the bootstrapper's latest attempt
	recipients  []string              // the nodes whose promises that attempt requested
	seedsDiffer bool                  // the bootstrapper lists other seeds, so this node's policy may not apply to it
	reserved    transport.Incarnation // after a consent: the future incarnation that the promise binds
	unconfirmed bool                  // granted during the current poll, whose responses may predate it

	silentSince, refusedSince time.Time
}

func (p *promise) isHeld() bool { return p.to != "" }

func (m *Machine) handlePromise(q PromiseRequest) error {
	self := m.cfg.Self.Name()
	bootstrapper := q.Attempt.bootstrapper(q.From.ID)
	isBootstrap := q.Attempt.NextIncarnation == 0
	mayHaveSurvivor := !m.search.hasPolled || m.search.survivorMayRecover(m.now)
	switch {
	case m.cluster != 0:
		return fmt.Errorf("%s already belongs to a cluster", self)
	case m.state == Stopped:
		return errStopping
	case m.state == Bootstrapping:
		return fmt.Errorf("%s is bootstrapping itself", self)
	case m.state == Promised && m.promise.to != bootstrapper:
		return fmt.Errorf("%s has already agreed to bootstrap with %s", self, m.promise.to.Name())
	case !m.seeds().hasCompatibleSeeds(q.From):
		return fmt.Errorf("seed list mismatch: %s has %v, the request has %v", self, m.local.Seeds, q.From.Seeds)
	case m.mustAwaitContact(): // the bootstrapper's own wait may be over
		return fmt.Errorf("%s is waiting to rejoin its previous cluster", self)
	case isBootstrap && m.search.survivor != "": // the bootstrapper may be unable to reach it
		return fmt.Errorf("%s is waiting for the cluster of %s", self, m.search.survivor)
	case isBootstrap && mayHaveSurvivor && !m.seeds().hasSameSeeds(q.From): // the bootstrapper may not list it
		return fmt.Errorf("%s has yet to rule out a cluster among its own seeds", self)
	case slices.Contains(m.ignored, bootstrapper.Incarnation()):
		return fmt.Errorf("%s excluded unresponsive node %s from bootstrap", self, q.From.ID.Name())
	}
	m.promise = promise{
		to:          bootstrapper,
		attempt:     max(m.promise.attempt, q.Attempt.Number),
		recipients:  q.Recipients,
		seedsDiffer: !m.seeds().hasSameSeeds(q.From),
		unconfirmed: true,
	}
	m.become(Promised, "promised to "+q.From.ID.Name())
	return nil
}

func (m *Machine) handleRelease(q ReleaseRequest) {
	bootstrapper := q.Attempt.bootstrapper(q.From)
	if m.nextPromise.to == bootstrapper {
		// The consent ends too. Otherwise two competitors that each hold some would renew them forever.
		m.nextPromise = promise{}
		m.consentedAt = time.Time{}
	}
	if m.state == Promised && m.promise.to == bootstrapper && q.Attempt.Number >= m.promise.attempt {
		m.dropPromise()
	}
}

func (m *Machine) dropPromise() {
	m.become(Discovering, m.promise.to.Name()+" no longer needs its promise")
	m.promise = promise{}
}

func (m *Machine) handleRaftMessage(q RaftMessage) {
	isFromBootstrapper := m.state == Promised && q.From == m.promise.to.Incarnation()
	if isFromBootstrapper && q.Cluster != 0 && !slices.Contains(m.ignored, q.From) {
		m.enter(q.Cluster, m.promise.to.Name()+" has started a cluster")
	}
}

// promiseStatus is what a poll shows about a promise.
type promiseStatus uint8

const (
	promiseBinding  promiseStatus = iota
	promiseReleased               // the attempt was aborted
	promiseUnused                 // the attempt has succeeded without this incarnation's vote
	promiseVoid                   // the bootstrapper is gone, and may have started a cluster before
)

// check returns the status of a held promise, and updates its timers.
func (p *promise) check(s *survey) promiseStatus {
	r := s.at(p.to.Name())
	if r.Outcome != Refused {
		p.refusedSince = time.Time{}
	}
	isRecovering := r.NextIncarnation == p.to.Incarnation()
	if r.Outcome == Responded && (r.ID.Incarnation() == p.to.Incarnation() || isRecovering) {
		p.silentSince = time.Time{}
	} else if r.Outcome == Restarting && p.silentSince.IsZero() { // it may be writing its data to disk
		p.silentSince = s.now.Add(recoveryTimeout - silenceTimeout)
	}
	switch {
	case p.unconfirmed || isRecovering:
		return promiseBinding // the poll may predate the promise, or the recovery is still under way
	case r.Outcome != Responded || r.ID.Incarnation() != p.to.Incarnation():
		startTimer(&p.silentSince, s.now)
		if r.Outcome == Refused {
			startTimer(&p.refusedSince, s.now)
		}
		if p.isBootstrapperGone(s) {
			return promiseVoid
		}
	case r.LastAttempt > p.attempt:
		return promiseReleased
	case len(r.Voters) > 0 && !slices.Contains(r.Voters, s.cfg.Self):
		return promiseUnused
	}
	return promiseBinding
}

// isBootstrapperGone reports whether to give up on a bootstrapper that does not respond as itself.
func (p *promise) isBootstrapperGone(s *survey) bool {
	o := s.at(p.to.Name()).Outcome
	refuses := o == Refused && s.now.Sub(p.refusedSince) >= refusedTimeout
	hasExited := o == Responded || refuses || s.isDisplaced(p.to)
	if s.now.Sub(p.silentSince) >= silenceTimeout {
		return hasExited || p.silenceIsConclusive(s)
	}
	// Its cluster may still need this node's vote: on a silent peer, or once it returns with its data directory.
	return hasExited && (o == Responded || !s.cfg.Durable) &&
		!slices.ContainsFunc(s.Responses, func(r Response) bool { return r.Outcome == Silent })
}

// silenceIsConclusive reports whether a silent bootstrapper counts as gone. One that is not among this node's seeds
// may never return, so like a voter, it does after DeadTimeout.
func (p *promise) silenceIsConclusive(s *survey) bool {
	isOverdue := s.cfg.DeadTimeout > 0 && s.now.Sub(p.silentSince) > s.cfg.DeadTimeout
	return (s.cfg.silenceVoidsPromise && !p.seedsDiffer) ||
		(isOverdue && !slices.Contains(s.local.SeedAddrs, p.to.Name()))
}

// reviewPromise drops a promise that is released. It returns an error if a cluster may list this incarnation as a
// voter, although it will never vote there. The node must then restart, so that the cluster can tell.
func (m *Machine) reviewPromise(s *survey) error {
	if m.state == Promised {
		status := m.promise.check(s)
		switch status {
		case promiseVoid:
			return fmt.Errorf("bootstrapper %s exited after this node agreed to bootstrap with it", m.promise.to.Name())
		case promiseReleased, promiseUnused:
			m.dropPromise()
		case promiseBinding:
		}
	}
	if r, ok := s.find(func(r Peer) bool { return slices.Contains(r.Ignored, m.cfg.Self.Incarnation()) }); ok {
		return fmt.Errorf("%s excluded this node from bootstrap because this node did not respond", r.ID.Name())
	}
	isVoid := m.updateIgnored(s)
	if isVoid {
		return fmt.Errorf("bootstrapper %s is unresponsive, and all other seeds have excluded it", m.promise.to.Name())
	}
	if r, ok := s.find(s.awaitsVote); ok && r.ID.Incarnation() != m.promise.to.Incarnation() {
		return fmt.Errorf("%s lists this node as a voter, but this node has excluded their bootstrapper", r.ID.Name())
	}
	return nil
}

// updateIgnored frees the nodes that promised to a silent bootstrapper, where silence alone is not safe. It
// reports whether this node's promise is void.
//
// A node ignores a bootstrapper after silenceTimeout if all other seeds report that they are in no cluster, or as soon
// as one of them ignores it. The promise is void once all of them do. That cannot produce two clusters:
//  1. The bootstrapper's cluster includes another voter, so a leader needs a vote.
//  2. A node starts to ignore only while it is in no cluster, and enters no cluster at the request of a bootstrapper
//     that it ignores. So no node that ignores it has voted there, or ever will.
//  3. Until a node knows that all others ignore the bootstrapper, it keeps its promise.
//
// If a second node falls silent before then, the promises last until one of the two responds.
func (m *Machine) updateIgnored(s *survey) (void bool) {
	to := m.promise.to
	witnesses := s.peers(func(r Peer) bool {
		return r.Cluster == 0 && r.ID.Name() != to.Name() && m.seeds().hasSameSeeds(r)
	})
	for _, r := range witnesses {
		m.ignore(r.Ignored...)
	}
	if m.state != Promised || m.seeds().countSeeds(m.local.Seeds, witnesses...) < m.cfg.witnesses {
		return false
	}
	// Other nodes may be running by now, but only the recipients of the request can be in the bootstrapper's cluster.
	responded := append(names(idsOf(witnesses)), m.cfg.Self.Name())
	if m.cfg.Elastic && quorum.Overlap(m.promise.recipients, responded) < len(m.promise.recipients) {
		return false
	}
	if since := m.promise.silentSince; !since.IsZero() && m.since(since) >= silenceTimeout {
		m.ignore(to.Incarnation())
	}
	return slices.Contains(m.ignored, to.Incarnation()) &&
		!slices.ContainsFunc(witnesses, func(r Peer) bool { return !slices.Contains(r.Ignored, to.Incarnation()) })
}

func (m *Machine) ignore(bootstrappers ...transport.Incarnation) {
	for _, i := range bootstrappers {
		if len(m.ignored) < maxIgnored && !slices.Contains(m.ignored, i) {
			m.ignored = append(slices.Clip(m.ignored), i)
		}
	}
}
