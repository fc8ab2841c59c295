package membership

import (
	"fmt"
	"slices"
	"time"

	"github.com/inelpandzic/imdgo/internal/transport"
)

const (
	// refusedTimeout is how long connections to a founder must be refused before it counts as
	// gone.
	refusedTimeout = time.Second
	// silenceTimeout is the same for a founder that does not answer. With more than four members,
	// all others must agree, see promiseOver and ignored.
	silenceTimeout = 10 * time.Second
)

// promiseOver reports whether the founder that holds this node's promise cannot use it any more:
// it has given up the attempt and the release was lost, or it is gone. A silent founder is not
// gone. Silence is only enough if a cluster of the nodes that gave their promise cannot do without
// this node. With up to four members this is so as soon as the others are needed for a second
// cluster. For more members see ignored.
func (f *forming) promiseOver(held promise, p pollResult) bool {
	w := &f.watch
	if w.founder != held.to {
		w.founder, w.silentSince, w.refusedSince = held.to, time.Time{}, time.Time{}
	}
	if r, ok := p.responses[held.name]; ok {
		w.silentSince, w.refusedSince = time.Time{}, time.Time{}
		if r.NextIncarnation == held.to {
			return false // the founder is about to begin that incarnation, with its data
		}
		if r.Incarnation != held.to {
			return true
		}
		return r.Cluster == 0 && (r.Round > held.round || r.Round == held.round && !r.Bootstrapping)
	}
	if held.to == f.home.Incarnation {
		return false
	}
	if !p.refused(held.name) {
		w.refusedSince = time.Time{}
	}
	if silent := lasted(&w.silentSince, silenceTimeout); silent && f.list.maxFounders() <= 4 && !held.joint {
		return true
	}
	return p.refused(held.name) && lasted(&w.refusedSince, refusedTimeout)
}

// lasted reports whether a condition has lasted for d. It begins to count at the first call.
func lasted(since *time.Time, d time.Duration) bool {
	if since.IsZero() {
		*since = time.Now()
	}
	return time.Since(*since) >= d
}

// checkIgnored ignores the founders that other members ignore, and a silent founder that holds
// this node's promise. It returns an error if this incarnation has no future for that reason.
func (f *forming) checkIgnored(held promise, p pollResult) error {
	others := f.others(held, p)
	for addr, r := range p.responses {
		if slices.Contains(r.Ignored, f.home.Incarnation) {
			return fmt.Errorf("%s ignores this incarnation, which was silent for too long", addr)
		}
	}
	for _, r := range others {
		for _, founder := range r.Ignored {
			f.ignore(founder)
		}
	}
	_, heard := p.responses[held.name]
	all := len(others) == len(f.cfg.Members)-2
	if f.list.standsForSeveral() {
		all = len(others) >= f.list.needed()-1 && f.allAskedAnswer(held, others)
	}
	if held.to == 0 || held.to == f.home.Incarnation || !all {
		return nil
	}
	if w := &f.watch; !heard && w.founder == held.to && !w.silentSince.IsZero() &&
		lasted(&w.silentSince, silenceTimeout) {
		f.ignore(held.to)
	}
	if !f.ignores(held.to) || slices.ContainsFunc(others,
		func(r StatusResponse) bool { return !slices.Contains(r.Ignored, held.to) }) {
		return nil
	}
	return fmt.Errorf("%s, to which this node had given its promise, is silent, and all other members ignore it",
		held.name)
}

// allAskedAnswer reports whether all nodes that the founder has asked belong to no cluster. A
// cluster that the founder has founded has no other nodes. The nodes behind the names of the
// members may be more, or not be known yet.
func (f *forming) allAskedAnswer(held promise, others []StatusResponse) bool {
	return !slices.ContainsFunc(f.founding.nodesAsked(), func(asked transport.Incarnation) bool {
		return asked != held.to && asked != f.home.Incarnation &&
			!slices.ContainsFunc(others, func(r StatusResponse) bool { return r.Incarnation == asked })
	})
}

// others returns the responses of the members that belong to no cluster, without this node and the
// holder of its promise.
func (f *forming) others(held promise, p pollResult) (others []StatusResponse) {
	counted := map[transport.Incarnation]bool{f.home.Incarnation: true, held.to: true}
	for addr, r := range p.responses {
		if addr != held.name && r.Cluster == 0 && !counted[r.Incarnation] && f.list.agrees(&r.Header) {
			counted[r.Incarnation] = true
			others = append(others, r)
		}
	}
	return others
}

// ignore makes this process ignore a founder, unless this node belongs to a cluster.
func (f *forming) ignore(founder transport.Incarnation) {
	f.founding.mu.Lock()
	defer f.founding.mu.Unlock()
	if f.home.Cluster() == 0 && founder != f.home.Incarnation {
		f.cfg.Process.ignored.add(founder)
	}
}

// ignores reports whether this process ignores a founder.
func (f *forming) ignores(founder transport.Incarnation) bool {
	return f.cfg.Process.ignored.has(founder)
}
