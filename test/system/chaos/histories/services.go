package histories

import (
	"fmt"
	"log/slog"
	"math"
	"math/rand/v2"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/test/system/chaos/call"
)

// world has all services, their network, and their name server.
type world struct {
	services []*service
	network  *imdgotest.Net
	clock    *imdgotest.Clock
	names    *nameServer
	dir      string // for the data directories
	log      slog.Handler
	start    time.Time
	ending   sync.WaitGroup // the processes that were killed
	seed     uint64
	latency  time.Duration          // of the slowest link
	between  time.Duration          // how long a node that goes on with its entries belongs to no cluster
	step     chan string            // see steps
	failure  atomic.Pointer[string] // the first promise that was broken during the events

	// The goroutine that plays the events owns these fields.
	story    []string
	cuts     []func(from, to *node) bool
	silent   map[netip.Addr]bool // machines that do not even refuse connections
	divided  []span              // when there were cuts
	confused []span              // when the name server was wrong

	mu     sync.Mutex // guards the fields below, and the processes of all nodes
	owners map[string]*service
	writes []write
	// clusters has the cluster in which each incarnation has written. Before that, a bookmark can
	// still name the former cluster.
	clusters map[string]string
	seen     map[string]time.Duration // when each cluster was first seen
	founded  map[string]time.Duration // when each cluster began
}

// span is a part of a run.
type span struct{ from, to time.Duration }

// service is a program with some nodes, which must form one cluster of their own.
type service struct {
	*world
	name, namespace string
	form            form
	list            []*node // the members
	nodes           []*node // also those that are no members
	expect          int
	// durable means that the nodes have data directories. Then no voter may end for good without
	// Leave: if half of them do, the cluster waits for their data, until a person calls Recover.
	durable     bool
	moves       bool // a node can get another address when it starts again
	deadTimeout time.Duration
	zones       bool
	short       bool // the list has had one or two names
	shrunk      bool // a name was taken from the list
	mixed       bool // the nodes began with two lists, and no deployment has followed yet
	changes     bool // the list changes
	drained     bool
	keepsOld    bool
	maxVoters   int
	dismissals  []span // when a voter may have been given up on purpose, by Close or Recover
	first       byte   // of the members' names in the story
	named       int    // members so far
	losses             // guarded by mu
}

// form is the form of a service's list of members.
type form string

const (
	byName form = "names"
	byDNS  form = "dns:"
	bySRV  form = "srv:"
)

// node is a member of a service, or a process beyond its list. It can run several times.
type node struct {
	*service
	name string // in the story
	host string // its first name in the name server; empty: none
	zone string

	// The plan of a history uses these fields.
	up      bool
	planned netip.Addr
	given   []*node // the list of its last start

	addr netip.Addr // owned by the goroutine that plays the events

	members []*node // the list of the present process
	number  int     // of the present process, counted from 1
	cache   *imdgo.Cache
	caller  *call.Caller
}

// option returns the list for WithMembers.
func (s *service) option(list []*node) (members []string) {
	if s.form != byName {
		return []string{string(s.form) + s.name}
	}
	for _, n := range list {
		members = append(members, n.host+"."+s.name)
	}
	return members
}

// run starts a node. It does nothing if the node runs, or if another one has its address.
func (n *node) run(list []*node, addr netip.Addr) {
	if n.process() != nil || slices.ContainsFunc(n.world.nodes(),
		func(o *node) bool { return o != n && o.addr == addr && o.process() != nil }) {
		return
	}
	for _, o := range n.world.nodes() {
		if o.addr == addr {
			o.addr = netip.Addr{}
		} else if o.addr.IsValid() {
			n.network.Delay(addr.String(), o.addr.String(), n.distance(addr, o.addr))
		}
	}
	n.addr = addr
	delete(n.silent, addr)
	n.network.Revive(addr.String())
	n.connect()
	n.publish()
	names := view{n.names, n.namespace}
	opts := []imdgo.Option{imdgo.WithMembers(n.option(list)...), imdgo.WithResolver(names),
		imdgo.WithNetwork(machine{n.network.Node(addr.String()), names}),
		imdgo.WithClock(n.clock.Node(n.name)), imdgo.WithMemoryBytes(4 << 20),
		imdgo.WithDeadMemberTimeout(n.deadTimeout), imdgo.WithZone(n.zone), imdgo.WithMaxVoters(n.maxVoters),
		imdgo.WithLogger(slog.New(listener{n.log, n}).With("node", n.name)), imdgo.WithBindAddr(at(addr))}
	if n.host != "" && n.form != byDNS {
		opts = append(opts, imdgo.WithAdvertiseAddr(n.host+"."+n.service.name))
	}
	if n.form != byName {
		opts = append(opts, imdgo.WithBootstrapQuorum(n.expect))
	}
	if n.keepsOld {
		opts = append(opts, imdgo.WithUncleanRecovery())
	}
	if n.form == byName && n.title() != n.service.name { // equal lists cannot tell the services apart
		opts = append(opts, imdgo.WithClusterName(n.namespace))
	}
	if n.durable {
		n.ending.Wait() // a killed process still has its data directory
		opts = append(opts, imdgo.WithDataDir(filepath.Join(n.dir, n.name)))
	}
	cache, err := imdgo.New(opts...)
	if err != nil {
		panic(fmt.Sprintf("starting %s: %v", n.name, err)) // that is a violation as well
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.number++
	n.cache, n.caller, n.members = cache, call.NewCaller(cache), list
}

// distance returns the latency of a link. Most links are fast.
func (w *world) distance(a, b netip.Addr) time.Duration {
	x, y := uint64(a.As4()[3]), uint64(b.As4()[3])
	return w.latency >> rand.New(rand.NewPCG(w.seed, max(x, y)<<8|min(x, y))).IntN(5)
}

// process returns the cache of a node, nil if the node does not run.
func (n *node) process() *imdgo.Cache {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.cache
}

func (n *node) take() (cache *imdgo.Cache) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if cache, n.cache = n.cache, nil; cache != nil {
		n.ended()
	}
	return cache
}

// crash ends the process of a node. If the whole machine fails, it refuses no connections.
func (n *node) crash(wholeMachine bool) {
	cache := n.take()
	if cache == nil {
		return
	}
	if wholeMachine {
		n.silent[n.addr] = true
		n.connect()
	}
	n.network.Kill(n.addr.String())
	n.ending.Go(func() { _ = cache.Close() }) // without a network, it cannot end in good order
}

// stop ends a node in good order.
func (n *node) stop() {
	cache := n.take()
	if cache == nil {
		return
	}
	begin(&n.dismissals, n.start)
	defer end(n.dismissals, n.start)
	if err := cache.Close(); err != nil {
		panic(fmt.Sprintf("closing %s: %v", n.name, err))
	}
	if n.moves {
		n.addr = netip.Addr{}
		n.publish()
	}
}

func (w *world) nodes() (all []*node) {
	for _, s := range w.services {
		all = append(all, s.nodes...)
	}
	return all
}

// publish tells the name server where the nodes are.
func (w *world) publish() {
	records := map[string][]netip.Addr{}
	for _, n := range w.nodes() {
		if n.host != "" && n.addr.IsValid() {
			service := view{w.names, n.namespace}.full(n.service.name)
			records[service] = append(records[service], n.addr)
			records[n.host+"."+service] = []netip.Addr{n.addr}
		}
	}
	w.names.set(records)
}

// connect applies all cuts. It is necessary after each start, because the node can have another
// address.
func (w *world) connect() {
	w.network.Heal()
	for addr := range w.silent {
		w.network.Isolate(addr.String())
	}
	for _, from := range w.nodes() {
		for _, to := range w.nodes() {
			if from.addr.IsValid() && to.addr.IsValid() &&
				slices.ContainsFunc(w.cuts, func(cut func(from, to *node) bool) bool { return cut(from, to) }) {
				w.network.CutOneWay(from.addr.String(), to.addr.String())
			}
		}
	}
}

func (w *world) cut(between func(from, to *node) bool) {
	if len(w.cuts) == 0 {
		begin(&w.divided, w.start)
	}
	w.cuts = append(w.cuts, between)
	w.connect()
}

func (w *world) heal() {
	end(w.divided, w.start)
	w.cuts = nil
	w.connect()
}

// confuse makes the answers of the name server old or incomplete.
func (w *world) confuse(old bool, most int) {
	begin(&w.confused, w.start)
	w.names.behave(old, most)
}

// correct makes the answers of the name server right.
func (w *world) correct() {
	end(w.confused, w.start)
	w.names.behave(false, 0)
}

func begin(spans *[]span, start time.Time) {
	*spans = append(*spans, span{time.Since(start), math.MaxInt64 / 2})
}

// end ends the last span unless it has ended already.
func end(spans []span, start time.Time) {
	if n := len(spans); n > 0 {
		spans[n-1].to = min(spans[n-1].to, time.Since(start))
	}
}

func namesOf(nodes []*node) string {
	var all []string
	for _, n := range nodes {
		all = append(all, n.name)
	}
	return strings.Join(all, ", ")
}
