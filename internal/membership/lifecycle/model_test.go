package lifecycle

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/maphash"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo/internal/membership/quorum"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
	"github.com/inelpandzic/imdgo/internal/transport"
)

// origins are the states from which the model searches, as transcript commands. They lie just before the decisions
// that matter, so that a bounded search reaches those. The seeds are a, b and c, unless "new" sets others.
var origins = []struct {
	name, commands string
	depth          int // of the search in the long tier
}{
	{"cold start", "start abc", 6},
	{"competing bootstrappers", "start abc; step ab; step ab", 6},
	{"promised", "start abc; step a; step a; step a; step a", 6},
	{"running", "cluster abc", 7},
	{"lagging voter", "cluster abc; isolate c; write a; heal", 7},
	{"rejoining voter", "cluster abc; restart c; round c; raft a; round c", 6},
	{"one of two voters lost", "cluster ab; start c; restart b; raft a; round a; skip 3s", 6},
	{"two of four voters lost", "cluster abc; restart c; round c; raft a; round c; write a; " +
		"restart c; raft ab; round ab; skip 3s; step ab; step ab", 6},
	{"two clusters", "cluster ab; isolate a; restart b; start c; wait 3s; write b", 6},
	{"two of three voters lost", "cluster abc; restart bc; raft a; round a; skip 3s", 6},
	{"one of two pods exited", "new dns=1; dns ab; cluster ab; kill b; raft a; round a; skip 3s", 7},
	{"a restarted pod joins too late", "new dns=2; dns abc; cluster ab; restart b; round b; start c; raft a; " +
		"round a; skip 3s", 5},
	{"a second pod joins", "new dns=1; dns a; cluster a; dns ab; start b; round b; raft a", 7},
	{"a third pod replaces one", "new dns=2; dns abc; cluster ab; kill b; start c; raft a; round a; skip 3s", 6},
	{"firewall between two pods", "new dns=2; dns abc; cluster ab; reject a b; start c; raft ab; round ab; " +
		"skip 3s; step ab; step ab", 5},
	{"three pods, one lagging", "new dns=2; dns abc; cluster abc; reject c ab; write a; raft c; round c", 6},
	{"a new pod is refused", refusedPod, 7},
	{"two hosts start", "new seeds=ab quorum=1; start ab; skip 9s", 6},
	{"one of two hosts exited", "new seeds=ab quorum=1; cluster ab; kill b; raft a; round a; skip 3s", 7},
	{"a second host joins", "new seeds=ab quorum=1; start a; wait 9s; write a; start b; round b; raft a", 7},
	{"three hosts start", "new seeds=abc quorum=1; start abc; skip 9s", 5},
	{"a third host replaces one", "new seeds=abc quorum=2; start ab; wait 9s; write a; kill b; start c; raft a; " +
		"round a; skip 3s", 6},
	{"only one host has a quorum of 1", "new seeds=ab; cluster ab; restart b quorum=1; wait 9s", 7},
	{"hosts start with two lists", "new quorum=1; start a seeds=abc; start bcd seeds=bcd; round b; " +
		"skip 3s; step ca; step aa", 5},
	{"a name resolves late", "cluster ab; start x; wait 1s; route c x", 5},
}

const refusedPod = "new dns=1; dns a; cluster a; dns ab; start b; set b unadmitted"

// TestModel checks the invariants after every sequence of moves up to some depth, and that the nodes then form one
// cluster once the faults are healed.
func TestModel(t *testing.T) {
	testtier.Standard(t)
	for _, o := range origins {
		t.Run(o.name, func(t *testing.T) {
			depth := testtier.Pick(3, o.depth)
			states, err := explore(t, origin(t, o.commands), depth)
			if err != nil {
				t.Fatal(err)
			}
			t.Logf("%d states within a depth of %d", states, depth)
		})
	}
}

// TestModelFindsBugs checks that the search finds the consequences of a wrong policy or a faulty driver.
func TestModelFindsBugs(t *testing.T) {
	testtier.Standard(t)
	for _, tt := range []struct {
		name, commands, want string
		bug                  func(*node)
	}{
		{"a minority may bootstrap", "start abc", "both accept writes",
			func(n *node) { n.policy.BootstrapQuorum, n.machine.cfg.BootstrapQuorum = 1, 1 }},
		{"a bootstrap needs an absent seed", "start abc", "no progress",
			func(n *node) { n.policy.BootstrapQuorum, n.machine.cfg.BootstrapQuorum = 4, 4 }},
		{"each side of a firewall is a quorum", "new dns=1; dns ab; cluster ab; reject a b; raft ab; round ab",
			"both accept writes", func(*node) {}},
		{"two hosts with a quorum of 1 trust a firewall", "new seeds=ab quorum=1; cluster ab; reject a b; raft ab; " +
			"round ab", "both accept writes", func(*node) {}},
		{"a new pod trusts a refusal", refusedPod, "both accept writes",
			func(n *node) { n.machine.processStarted = time.Time{} }},
		{"a promise is forgotten", "start abc; cut a b; cut b a; step ab; step ab; step a", "two clusters",
			func(n *node) {
				if n.machine.state == Promised {
					n.machine.state, n.machine.promise = Discovering, promise{}
				}
			}},
		{"a voter restarts empty as the same incarnation", "cluster abc; isolate c; write a; heal", "acknowledged",
			func(n *node) {
				if n.ID.Name() == "b" {
					n.log, n.leader = log{}, ""
				}
			}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			w := origin(t, tt.commands)
			for i := range w.nodes {
				tt.bug(&w.nodes[i])
			}
			if _, err := explore(t, w, 6); err == nil || !strings.Contains(err.Error(), tt.want) {
				t.Errorf("explore() = %v, want an error that contains %q", err, tt.want)
			}
		})
	}
}

// TestModelExcuses checks both sides of the limits within which the model allows the loss of a write.
func TestModelExcuses(t *testing.T) {
	for commands, want := range map[string]bool{
		"cluster abc; restart a":                                            false,
		"cluster abc; restart ab":                                           true,
		"cluster ab; restart b; start c; wait 10s":                          false,
		"cluster ab; isolate a; restart b; start c; wait 10s":               true,
		"new seeds=abcd; cluster abcd; restart cd; partition a b; wait 29s": false,
		"new seeds=abcd; cluster abcd; restart cd; partition a b; wait 40s": true,
	} {
		if got := origin(t, commands).acknowledged == 0; got != want {
			t.Errorf("after %s: excused = %v, want %v", commands, got, want)
		}
	}
}

// An initial voter that restarts without entries counts as crashed only if it has lost its bootstrapper.
func TestModelExcusesInitialVoter(t *testing.T) {
	for commands, want := range map[string]bool{"wait 9s": false, "wait 11s": true, "restart a": true} {
		w := origin(t, "start abc; step aaaa; isolate b; round a; write a; "+commands)
		w.noteRestart(w.node("b"), errors.New("any reason"))
		isIntact := slices.ContainsFunc(w.intact, func(id transport.NodeID) bool { return id.Name() == "b" })
		if isIntact == want {
			t.Errorf("after %s: counts as crashed = %v, want %v", commands, !isIntact, want)
		}
	}
}

func origin(t *testing.T, commands string) *world {
	s := newScript(t)
	for command := range strings.SplitSeq("new seeds=abc; "+commands, ";") {
		words := strings.Fields(command)
		s.do(words[0], words[1:])
	}
	return s.world
}

// A move is one transition of the model. Its name consists of the equivalent transcript commands.
type move struct {
	name string
	cost int // how much it adds to the depth
	do   func(*world)
}

// faultCost makes a fault count as two moves. The search then has time for longer interleavings.
const faultCost = 2

// allMoves returns the moves for the nodes of start.
func allMoves(start *world) []move {
	moves := []move{
		{"heal", 1, (*world).heal},
		{"skip 3s", 1, func(w *world) { w.now = w.now.Add(3 * time.Second) }},
		{"skip 31s", faultCost, func(w *world) { w.now = w.now.Add(forever) }},
	}
	for _, n := range start.nodes {
		name := n.ID.Name()
		add := func(format string, cost int, do func(*world, *node)) {
			moves = append(moves, move{strings.ReplaceAll(format, "?", name), cost,
				func(w *world) { do(w, w.node(name)) }})
		}
		add("step ?", 1, ifRunning((*world).advance))
		add("round ?", 1, ifRunning((*world).finishRound))
		add("raft ?", 1, (*world).runRaft)
		add("write ?", 1, func(w *world, n *node) {
			if n.leads() && w.writes < 3 {
				w.write(n)
			}
		})
		add("restart ?", faultCost, (*world).start)
		add("isolate ?", faultCost, func(w *world, n *node) { w.partition(n.ID.Name(), "") })
		add("set ? lossy; round ?; unset ? lossy", faultCost, ifRunning(func(w *world, n *node) {
			n.faults = []fault{lossy}
			w.finishRound(n)
			n.faults = nil
		}))
		if n.policy.Elastic { // with other seeds, a refused connection proves nothing
			add("kill ?", faultCost, (*world).kill)
		}
		if n.policy.Elastic && 2*n.policy.BootstrapQuorum > len(start.nodes) { // otherwise a firewall may split them
			add("reject ?", faultCost, func(w *world, n *node) { w.reject(n.ID.Name(), "") })
		}
	}
	return moves
}

func ifRunning(do func(*world, *node)) func(*world, *node) {
	return func(w *world, n *node) {
		if n.running {
			do(w, n)
		}
	}
}

// explore searches breadth first, and returns the number of states, or a shortest way to a violation.
func explore(t *testing.T, start *world, depth int) (states int, err error) {
	type path struct {
		*world
		moves string
	}
	documented := documentedTransitions(t)
	start.observer = func(_ *node, event any) {
		if e, ok := event.(Transition); ok && !documented[transitionName(e.From, e.To)] {
			t.Fatalf("doc.go does not list %+v", e)
		}
	}
	var h hasher
	seen, converging := make(map[uint64]bool), make(map[uint64]bool)
	moves, levels := allMoves(start), make([][]path, depth+1)
	levels[0] = []path{{world: start}}
	for level := 1; level <= depth; level++ {
		for _, m := range moves {
			if m.cost > level {
				continue
			}
			for _, from := range levels[level-m.cost] {
				w := from.clone()
				m.do(w)
				key := h.sum(w)
				if seen[key] {
					continue
				}
				seen[key] = true
				p := path{w, from.moves + m.name + "; "}
				if err := cmp.Or(w.check(), w.clone().converge(&h, converging)); err != nil {
					return 0, fmt.Errorf("after %s%w", p.moves, err)
				}
				if level < depth {
					levels[level] = append(levels[level], p)
				}
			}
		}
	}
	return len(seen), nil
}

// maxHealing is how long a cluster may take to resume writes once its nodes can reach each other.
const maxHealing = time.Minute

// converge heals the network, starts the nodes that are down, and runs a fair schedule until all are active in one
// cluster. It stops early in a state that is known to lead there.
func (w *world) converge(h *hasher, known map[uint64]bool) error {
	w.heal()
	for i := range w.nodes {
		if n := &w.nodes[i]; !n.running {
			w.start(n)
		}
	}
	var visited []uint64
	for range maxHealing / time.Second {
		w.run(time.Second)
		if err := w.check(); err != nil {
			return fmt.Errorf("heal; wait: %w", err)
		}
		key := h.sum(w)
		visited = append(visited, key)
		if known[key] || w.isSettled() {
			for _, key := range visited {
				known[key] = true
			}
			return nil
		}
	}
	return errors.New("heal; wait 1m: no progress")
}

func (w *world) isSettled() bool {
	l := w.node(w.nodes[0].leader.Name())
	for i := range w.nodes {
		if n := &w.nodes[i]; !l.leads() || n.machine.Status().State != Active || n.leader != l.ID ||
			!slices.Contains(l.log.voters, n.ID) {
			return false
		}
	}
	return true
}

// history is what the invariants need to know about the past.
type history struct {
	writes        int                // the number of writes so far
	acknowledged  uint64             // the committed writes, except those whose loss is excused
	voters        int                // the number of voters at the last commit or recovery
	intact        []transport.NodeID // those of them that have not crashed
	authoritative transport.NodeID   // the node that has recovered, until its cluster commits
	listed        []transport.NodeID // the nodes that an initial configuration has listed on the strength of a promise
	violation     error
}

func (w *world) noteCommit(l *node) {
	w.acknowledged |= l.log.writes
	w.authoritative = ""
	w.noteVoters(l)
}

func (w *world) noteRecovery(n *node) {
	w.authoritative = n.ID
	w.noteVoters(n)
}

// noteVoters records the voters that the acknowledged writes depend on. An initial voter may have yet to start.
func (w *world) noteVoters(l *node) {
	w.voters = len(l.log.voters)
	w.intact = slices.DeleteFunc(slices.Clone(l.log.voters), func(id transport.NodeID) bool {
		n := w.node(id.Name())
		hasExited := !n.running && !n.durable
		return hasExited || (n.ID != id && n.machine.Status().Reserved != id.Incarnation())
	})
}

// The next three functions hold the only excuses for a lost write.

// noteCrash excuses the loss of all writes once a majority of the voters has lost its data, or if a node stops during
// its recovery.
func (w *world) noteCrash(n *node) {
	w.intact = slices.DeleteFunc(slices.Clone(w.intact), func(id transport.NodeID) bool {
		return id.Name() == n.ID.Name()
	})
	// Excuse: a majority of the last committed voters crashed, or a node stopped during its recovery; see
	// docs/failures.md#voters-that-count-as-crashed.
	if w.voters-len(w.intact) >= quorum.Majority(w.voters) || n.ID == w.authoritative {
		w.acknowledged = 0
	}
}

// noteBootstrap excuses it if half of the voters have lost their data, and the bootstrapper reaches no survivor.
func (w *world) noteBootstrap(n *node) {
	// Excuse: half of the voters crashed, and no survivor was reachable; see
	// docs/failures.md#voters-that-count-as-crashed.
	if 2*len(w.intact) <= w.voters && w.countMissed(n) == len(w.intact) {
		w.acknowledged = 0
	}
}

// noteRestart excuses it if half of the voters have lost their data, and n abandons the cluster after it has waited
// for an unreachable survivor. An initial voter counts as crashed if it gives up on its bootstrapper before it has
// received any entries, or has not started when n has had no leader for 10 s; see testdata/initial_voters.txt.
func (w *world) noteRestart(n *node, reason error) {
	_, abandons := reason.(LossError)
	waited := w.now.Sub(n.machine.leaderlessSince)
	for _, id := range w.intact {
		// Excuse: an initial voter counts as crashed if it has yet to start; see
		// docs/failures.md#voters-that-count-as-crashed.
		if voter := w.node(id.Name()); abandons && voter.ID != id && waited >= 10*time.Second {
			w.noteCrash(voter)
		}
	}
	switch {
	// Excuse: half of the voters crashed, and a survivor was unreachable for 30 s; see
	// docs/failures.md#voters-that-count-as-crashed.
	case abandons && waited >= 30*time.Second && 2*len(w.intact) <= w.voters && w.countMissed(n) > 0:
		w.acknowledged = 0
	// Excuse: an initial voter without entries counts as crashed if it restarts after its bootstrapper has ended or
	// fallen silent; see docs/failures.md#voters-that-count-as-crashed.
	case n.log.last.Index == 0 && slices.Contains(w.intact, n.ID) && w.hasLostBootstrapper(n):
		w.noteCrash(n)
	}
}

// hasLostBootstrapper reports whether the incarnation that holds n's promise has ended, or has not answered n for 10 s.
func (w *world) hasLostBootstrapper(n *node) bool {
	p := n.machine.promise
	if !p.isHeld() {
		return false
	}
	to := w.node(p.to.Name())
	wasSilent := !p.silentSince.IsZero() && w.now.Sub(p.silentSince) >= 10*time.Second
	return !to.running || to.ID != p.to || wasSilent
}

// countMissed returns how many intact voters the last poll of n could not reach.
func (w *world) countMissed(n *node) (count int) {
	for _, id := range w.intact {
		count += strings.Count(n.missed, id.Name())
	}
	return count
}

// notePromises checks that a node holds one promise at a time, by its consequence: no incarnation is in two initial
// configurations.
func (w *world) notePromises(c Configuration) {
	for _, id := range slices.Concat(c.Voters, c.NonVoters) {
		if slices.Contains(w.listed, id) {
			w.violation = fmt.Errorf("the promise of %v counts for two clusters", id)
		}
		w.listed = with(w.listed, id)
	}
}

// check returns the first invariant that does not hold. Three seeds allow a split brain only after a member has been
// removed permanently, which no move does.
func (w *world) check() error {
	var leader *node
	for i := range w.nodes {
		switch n := &w.nodes[i]; {
		case !n.leads() || !w.hasQuorum(n):
		case leader != nil && leader.cluster != n.cluster:
			return fmt.Errorf("the clusters of %v and %v both accept writes", leader.ID, n.ID)
		case w.acknowledged&^n.log.writes != 0:
			return fmt.Errorf("%v leads without the acknowledged writes %v", n.ID,
				writeNumbers(w.acknowledged&^n.log.writes))
		default:
			leader = n
		}
	}
	return w.violation
}

// forever exceeds every timeout, so greater ages are equivalent.
const forever = 31 * time.Second

// A hasher identifies the state of a world. It uses reflection, so that it cannot miss a new field of Machine.
type hasher struct {
	now time.Time
	buf []byte
}

var hashSeed = maphash.MakeSeed()

func (h *hasher) sum(w *world) uint64 {
	h.now, h.buf = w.now, h.buf[:0]
	h.add(reflect.ValueOf(w).Elem())
	return maphash.Bytes(hashSeed, h.buf)
}

func (h *hasher) add(v reflect.Value) {
	switch v.Kind() {
	case reflect.Struct:
		switch v.Type() {
		case timeType:
			if t := *(*time.Time)(v.Addr().UnsafePointer()); t.IsZero() {
				h.buf = append(h.buf, 1)
			} else {
				h.buf = binary.AppendVarint(h.buf, int64(min(h.now.Sub(t), forever)))
			}
		case observedType, configType: // one is replaced before every use, and the other follows from the node
		default:
			for _, field := range v.Fields() {
				h.add(field)
			}
		}
	case reflect.Slice:
		if v.Type() == contactsType { // all nodes are seeds, so they are polled anyway
			return
		}
		h.buf = append(h.buf, byte(v.Len()))
		for i := range v.Len() {
			h.add(v.Index(i))
		}
	case reflect.Interface, reflect.Pointer:
		if v.IsNil() || v.Type() == optionsType {
			h.buf = append(h.buf, 0)
		} else {
			h.buf = append(h.buf, v.Elem().Type().Name()...)
			h.add(v.Elem())
		}
	case reflect.String:
		h.buf = append(append(h.buf, v.String()...), 0)
	case reflect.Bool:
		h.buf = append(h.buf, 0)
		if v.Bool() {
			h.buf[len(h.buf)-1] = 1
		}
	case reflect.Int, reflect.Int64:
		h.buf = binary.AppendVarint(h.buf, v.Int())
	case reflect.Func:
	case reflect.Map: // a quorum.Listing
		for _, name := range letters("abcd") {
			if responder := v.MapIndex(reflect.ValueOf(name)); responder.IsValid() {
				h.buf = append(h.buf, name...)
				h.add(responder)
			}
		}
	default:
		h.buf = binary.AppendUvarint(h.buf, v.Uint())
	}
}

var (
	timeType     = reflect.TypeFor[time.Time]()
	observedType = reflect.TypeFor[Observed]()
	configType   = reflect.TypeFor[Config]()
	contactsType = reflect.TypeFor[[]contact]()
	optionsType  = reflect.TypeFor[*options]()
)
