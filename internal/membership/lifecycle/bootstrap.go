package lifecycle

import (
	"fmt"
	"slices"
	"time"

	"github.com/inelpandzic/imdgo/internal/membership/quorum"
)

const (
	// contactTimeout is how long a node waits for a cluster that it cannot find to make contact. A leader polls the
	// seeds that it lacks once a second.
	contactTimeout = 2500 * time.Millisecond
	maxRestartGap  = time.Second // between two incarnations, unless the process writes its data to disk
	// maxYields is the number of attempts that a node aborts in favor of a competing bootstrapper. Without a limit,
	// two nodes could yield to each other forever.
	maxYields = 3
)

// search is the state of a node without a cluster.
type search struct {
	poll            *Polled   // held while the seeds are checked
	ready           bool      // the last poll allowed a bootstrap
	yields          int       // see maxYields
	survivor        string    // a member of a viable cluster, if the last poll showed one
	survivorSeen    time.Time // when a poll last showed one
	restartingSince time.Time // since when polls show a node Restarting; zero if the last one did not
}

// attempt is this node's attempt to start a cluster, by bootstrap or by recovery.
type attempt struct {
	Attempt
	candidates []Peer         // the nodes without a cluster, whose promises it requests
	listing    quorum.Listing // from the poll that started the attempt
	recovery
}

// stepDiscovering is the step function of Discovering and Promised.
func (m *Machine) stepDiscovering(e Event) {
	switch e := e.(type) {
	case Start:
		if m.cfg.standalone {
			m.bootstrapAlone()
		}
	case Tick:
		if m.local.AddressTaken {
			m.search.ready = false
			m.emit(Searching{Text: m.addressTaken() + "; waiting until it resolves to this node"})
		} else if m.local.AddressChecked {
			m.poll(m.searchTargets()...)
		}
	case Polled:
		m.inSeeds = e.FoundSelf
		m.emit(Searching{Text: m.describeSearch(&e)})
		if r, ok := m.find(&e, m.followsOtherLeader); ok {
			m.join(r)
			return
		}
		// A promised vote may be all that keeps the cluster's writes alive, even if the bootstrapper is gone.
		if r, ok := m.find(&e, m.awaitsVote); ok && !slices.Contains(m.ignored, m.promise.to.Incarnation()) {
			m.enter(r.Cluster, r.ID.Name()+" lists it as a voter")
			return
		}
		survivor, _ := m.find(&e, func(r Peer) bool { return r.Cluster != 0 && m.isViable(&e, r) })
		m.search.poll = &e
		m.search.survivor = survivor.ID.Name()
		m.emit(CheckSeeds{})
	case SeedsChecked:
		p := m.search.poll
		m.search.poll = nil
		m.search.ready = false
		if e.OK {
			m.considerBootstrap(p)
		}
	}
}

func (m *Machine) searchTargets() []string {
	addrs := m.contactAddrs()
	if m.promise.isHeld() {
		addrs = append(addrs, m.promise.to.Name())
	}
	return addrs
}

func (m *Machine) describeSearch(p *Polled) string {
	needed := m.cfg.BootstrapQuorum
	seeds := p.Seeds
	if n := p.Listing.Quorum(); n >= needed {
		needed = n
		seeds = slices.DeleteFunc(slices.Clone(seeds), func(addr string) bool {
			_, isListed := p.Listing[addr]
			return !isListed
		})
	}
	responded := slices.DeleteFunc(slices.Clone(seeds), func(addr string) bool {
		return p.at(addr).Outcome != Responded && addr != m.cfg.Self.Name()
	})
	text := fmt.Sprintf("bootstrapping requires %d seeds, but only %q of %q responded", needed, responded, seeds)
	if m.cfg.Dynamic && len(p.Seeds) > 0 && len(p.Seeds) < m.cfg.BootstrapQuorum {
		text += "; DNS must return the address of every node, so a Kubernetes service must be headless"
	}
	if !m.inSeeds {
		text += "; this node is not a seed, so it can only join an existing cluster"
	}
	return text
}

// mustAwaitContact reports whether a cluster that this node cannot find may still make contact, so that the node
// must take no part in starting another. With UncleanRecovery, any member may hold data to recover. A duplicate of
// this node may be about to leave a running cluster.
func (m *Machine) mustAwaitContact() bool {
	return m.since(m.local.DuplicateSeen) < contactTimeout ||
		(m.since(m.started) < contactTimeout && (m.cfg.awaitContact || m.cfg.UncleanRecovery))
}

// considerBootstrap acts on a poll in which no peer knew a leader.
func (m *Machine) considerBootstrap(p *Polled) {
	hasSurvivor := m.search.survivor != ""
	if hasSurvivor && m.since(m.started) > electionGracePeriod {
		m.warnf("cluster_leaderless", "waiting for the cluster of %s to elect a leader: start its missing members, or "+
			"call Recover on %[1]s if their machines are permanently lost", m.search.survivor)
	}
	if !m.inSeeds || m.mustAwaitContact() {
		return
	}
	if err := m.reviewPromise(p); err != nil {
		m.restart(err)
		return
	}
	candidates := m.peers(p, m.isCandidate)
	m.trackSurvivor(p, hasSurvivor)
	m.search.ready = !m.survivorMayRecover() && m.local.NewerData == nil &&
		m.hasQuorum(candidates, candidates) && m.isListedMajority(candidates, p.Listing)
	defers := slices.ContainsFunc(candidates, func(r Peer) bool {
		return r.CanBootstrap && r.ID.Name() < m.cfg.Self.Name()
	})
	if m.search.ready && m.state == Discovering && !defers {
		m.lastAttempt++
		m.attempt = attempt{Attempt: Attempt{Number: m.lastAttempt}, candidates: candidates, listing: p.Listing}
		m.become(Bootstrapping, "a quorum of seeds has no cluster")
		m.emit(RequestPromises{To: idsOf(candidates), Attempt: m.attempt.Attempt})
	}
}

// survivorMayRecover reports whether a member of a viable cluster responds, or may be between two incarnations. A
// recovering node is briefly in no cluster and rejects requests, which must not be mistaken for its absence.
func (m *Machine) survivorMayRecover() bool {
	return m.since(m.search.restartingSince) < maxRestartGap || m.since(m.search.survivorSeen) < maxRestartGap
}

func (m *Machine) trackSurvivor(p *Polled, responds bool) {
	s := &m.search
	i := slices.IndexFunc(p.Responses, func(r Response) bool { return r.Outcome == Restarting })
	if responds {
		s.survivorSeen = m.now
	} else if i < 0 {
		s.restartingSince = time.Time{}
	} else if !m.runTimer(&s.restartingSince, recoveryTimeout) &&
		(m.cfg.Durable || m.since(s.survivorSeen) < maxRestartGap) {
		s.survivorSeen = m.now // it may be writing its data to disk
		m.addContact(p.Responses[i].Addr)
	}
}

// runTimer starts the timer *start if it is zero, and reports whether it has run for d.
func (m *Machine) runTimer(start *time.Time, d time.Duration) bool {
	if start.IsZero() {
		*start = m.now
	}
	return m.since(*start) >= d
}

func (m *Machine) stepBootstrapping(e Event) {
	promises, ok := e.(Promises)
	agreed := m.promisedCandidates(promises)
	switch {
	case !ok: // a new round started, so Enter failed
		m.abortAttempt(Discovering, "the cluster could not be recorded")
	case promises.Contested && m.search.yields < maxYields:
		// Bootstrapping now would leave the competitor out, so the cluster would tolerate fewer failures.
		m.search.yields++
		m.abortAttempt(Discovering, "another node is bootstrapping")
	case !m.hasQuorum(agreed, m.attempt.candidates) || !m.isListedMajority(agreed, m.attempt.listing):
		m.abortAttempt(Discovering, "too few seeds have promised")
	default:
		m.bootstrap(agreed)
	}
}

// promisedCandidates returns the nodes that promised, except those that restarted since the poll.
// A node that granted two requests, because two addresses lead to it, counts once.
func (m *Machine) promisedCandidates(e Promises) []Peer {
	return slices.DeleteFunc(slices.Clone(m.attempt.candidates), func(p Peer) bool {
		return !slices.Contains(e.Granted, p.ID)
	})
}

// abortAttempt releases every node that the attempt contacted, because one whose response was lost may have
// promised too.
func (m *Machine) abortAttempt(next State, reason string) {
	a := m.attempt
	m.attempt = attempt{}
	if m.state == Bootstrapping {
		m.lastAttempt++ // a node that misses the release sees it in the status
	}
	m.become(next, reason)
	if to := idsOf(slices.Concat(a.candidates, a.consenters)); len(to) > 0 {
		m.emit(ReleasePromises{To: to, Attempt: a.Attempt})
	}
}

func (m *Machine) bootstrapAlone() {
	if m.local.NewerData != nil {
		m.restart(m.local.NewerData)
	} else {
		m.bootstrap(nil)
	}
}

func (m *Machine) bootstrap(agreed []Peer) {
	cluster := m.local.NewCluster
	if !m.cfg.HasSeeds {
		cluster = cluster.Provisional()
	}
	m.attempt = attempt{}
	m.enter(cluster, "bootstrapped a cluster")
	m.emit(Bootstrap{Configuration: m.configuration(m.cfg.Self, agreed)}, Campaign{})
}
