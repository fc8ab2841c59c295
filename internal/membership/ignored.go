package membership

import (
	"slices"
	"sync"

	"github.com/inelpandzic/imdgo/internal/transport"
)

// ignored has the incarnations of founders with which this process forms no cluster any more, in
// any of its own incarnations. The process gives them no promise, and takes no part in a cluster
// that they have founded. It may still join such a cluster if the cluster has a leader.
//
// The schedule that requires this: of five nodes, A asks the others for their promises, gets them,
// and falls silent. Perhaps it has founded a cluster. Silence ends no promise, see promise. So the
// four others would wait for as long as A is silent.
//
// A node ignores A if A has been silent for silenceTimeout and all other nodes say that they
// belong to no cluster. A node also ignores A if another node does. When all members but A say
// that they ignore A, their promises to A end, each with the incarnation that gave it. Two
// clusters cannot begin in this way:
//
//  1. A cluster that A has founded has A and at least two more members. So a leader needs the vote
//     of one of them. A member only votes when it has let A's cluster in. To do that, it must
//     belong to no cluster, and must not ignore A.
//  2. A member ignores A only while the member belongs to no cluster, and does so as long as its
//     process runs. So a member that ignores A has not let A's cluster in, and never will.
//  3. When a promise to A ends, all members but A ignore A. So A's cluster never has a leader, and
//     no node can join it either.
//  4. A member that ignores A, and does not know that all others do, keeps its promise, and takes
//     part in no other cluster. One member that does not ignore A is enough for A's cluster to
//     begin.
//
// A restarted process has forgotten which founders it ignores. A does not hold the promise of its
// new incarnation, and the promises of that incarnation are exclusive as well.
//
// When A answers again, it learns that it is ignored, and begins another incarnation: at once if
// it has founded no cluster, else if its cluster has no majority any more. That ends all promises
// to A. If another of the five nodes falls silent before all others ignore A, the promises last
// until one of the two answers.
type ignored struct {
	mu           sync.Mutex // guards incarnations
	incarnations []transport.Incarnation
}

// maxIgnored is the maximum length of the list, which is part of every status.
const maxIgnored = 8

func (g *ignored) all() []transport.Incarnation {
	g.mu.Lock()
	defer g.mu.Unlock()
	return slices.Clone(g.incarnations)
}

func (g *ignored) has(incarnation transport.Incarnation) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return slices.Contains(g.incarnations, incarnation)
}

func (g *ignored) add(incarnation transport.Incarnation) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if len(g.incarnations) < maxIgnored && !slices.Contains(g.incarnations, incarnation) {
		g.incarnations = append(g.incarnations, incarnation)
	}
}
