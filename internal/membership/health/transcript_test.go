package health

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/inelpandzic/imdgo/forward"
	"github.com/inelpandzic/imdgo/internal/raft/group"
	"github.com/inelpandzic/imdgo/internal/telemetry/eventlog"
	"github.com/inelpandzic/imdgo/internal/testutil/rpctest"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
	"github.com/inelpandzic/imdgo/internal/testutil/transcript"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
	"github.com/inelpandzic/imdgo/internal/wait"
)

// TestTranscripts runs real trackers over real connections, and simulates Raft and the network.
func TestTranscripts(t *testing.T) {
	testtier.Standard(t)
	transcript.Run(t, func(t *testing.T) func(string, []string) []string { return newWorld(t).do })
}

func newWorld(t *testing.T) *world {
	return &world{t: t, nodes: make(map[string]*node), delays: make(map[[2]string]time.Duration),
		lastStatus: make(map[string]string), depose: func() {}}
}

// world is a simulated cluster with one-letter node names.
type world struct {
	t          *testing.T
	net        rpctest.Net
	nodes      map[string]*node
	servers    group.Servers
	depose     func()            // ends the current leader's term
	lastStatus map[string]string // the last status printed for each member

	mu      sync.Mutex // guards the fields below, and the nodes' injected failures
	leader  *node
	delays  map[[2]string]time.Duration // round-trip times
	traces  bool                        // record every message in effects
	effects []string                    // lines to print in the transcript
}

// node implements [MetadataGroup], [Pool] and [Process].
type node struct {
	*rpctest.Node
	w          *world
	name       string
	state      atomic.Value // the string for MemberInfo.State
	tracker    *Tracker
	events     *eventlog.Log
	disk, last time.Duration // the results of DiskWait
	killed     bool
}

// never is the delay of a broken link.
const never = time.Hour

func (n *node) Context() context.Context              { return n.w.t.Context() }
func (n *node) ID() transport.NodeID                  { return transport.NewNodeID(n.name+":1", n.Incarnation) }
func (n *node) Servers() group.Servers                { return n.w.servers }
func (n *node) Progress() group.Progress              { return group.Progress{} }
func (n *node) MatchIndex(id transport.NodeID) uint64 { return uint64('z' - id[0]) }
func (n *node) Age(uint64) time.Duration              { return 0 }
func (n *node) Stats() *Stats                         { return &Stats{Maps: map[string]Map{"m": {Hits: 10}}} }
func (n *node) ReplicaStats() ReplicaStats            { return ReplicaStats{Process: 1} }
func (n *node) EventLog() *eventlog.Log               { return n.events }

func (n *node) DiskWait() (wait, last time.Duration) {
	n.w.locked(func() { wait, last = n.disk, n.last })
	return wait, last
}

func (n *node) Leader() (l forward.Leader, known bool) {
	n.w.locked(func() { l.Addr, l.Incarnation = n.w.leader.name+":1", n.w.leader.Incarnation })
	return l, true
}

func (n *node) route(addr string) (to *node, delay time.Duration, killed bool) {
	to = n.w.nodes[addr[:1]]
	n.w.locked(func() { delay, killed = n.w.delays[[2]string{n.name, to.name}], to.killed })
	return to, delay, killed
}

// FramesReceived simulates the responses to Raft's heartbeats.
func (n *node) FramesReceived(addr string) (uint64, transport.Incarnation) {
	if to, delay, killed := n.route(addr); !killed && delay < never {
		return uint64(time.Now().UnixNano()), to.Incarnation
	}
	return 0, 0
}

func (n *node) Identify(ctx context.Context, addr string) (transport.Incarnation, error) {
	to, delay, killed := n.route(addr)
	if killed {
		return 0, transport.ErrRefused
	}
	wait.Sleep(ctx, delay)
	time.Sleep(time.Microsecond) // so that no timeout coincides with a tick
	return to.Incarnation, ctx.Err()
}

func (n *node) Call(ctx context.Context, addr string, to rpc.Recipient, body rpc.Body) ([]byte, error) {
	// Give each request a distinct delay, so that responses arrive in a deterministic order.
	time.Sleep(time.Duration(int(to.Kind)*31+int(addr[0])*7+int(n.name[0])) * time.Microsecond)
	if _, err := n.Identify(ctx, addr); err != nil {
		return nil, err
	}
	b, err := n.Pool.Call(ctx, addr, to, body)
	text := "ping"
	var q reportRequest
	var r Report
	if to.Kind == rpc.KindHealthReport && errors.Join(decode(body.AppendTo(nil), &q), decode(b, &r)) == nil {
		text = "request" + textIf(q.Table != nil && len(q.Table.Members) > 0, " with table") +
			"; response: report" + textIf(r.Stats != nil, ", stats") + textIf(r.Partitions.Process != 0, ", replicas")
	}
	n.w.locked(func() {
		if n.w.traces {
			n.w.effects = append(n.w.effects, fmt.Sprintf("%s -> %.1s %s", n.name, addr, text))
		}
	})
	return b, err
}

func textIf(cond bool, text string) string { return map[bool]string{true: text}[cond] }

func (w *world) locked(f func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	f()
}

func (w *world) duration(text string) time.Duration {
	d, err := time.ParseDuration(strings.Replace(text, "never", never.String(), 1))
	if err != nil {
		w.t.Fatal(err)
	}
	return d
}

// do runs one command of a transcript, and returns the lines to print.
func (w *world) do(verb string, args []string) (effects []string) {
	switch verb {
	case "start": // the first node leads
		for _, name := range args {
			w.start(name)
		}
		w.elect(args[0])
		return w.wait(2 * time.Second)
	case "elect":
		w.locked(func() { w.traces = false })
		w.elect(args[0])
	case "wait", "trace": // trace also shows the messages
		w.locked(func() { w.traces = verb == "trace" })
		return w.wait(w.duration(args[0]))
	case "roundtrip": // between each node of one set and each node of another
		for a := range strings.SplitSeq(args[0], "") {
			for b := range strings.SplitSeq(args[1], "") {
				d := w.duration(args[2])
				w.locked(func() { w.delays[[2]string{a, b}], w.delays[[2]string{b, a}] = d, d })
			}
		}
	case "disk": // 0s means idle
		for name := range strings.SplitSeq(args[0], "") {
			n, d := w.nodes[name], w.duration(args[1])
			w.locked(func() { n.disk, n.last = d, cmp.Or(d, n.last) })
		}
	case "kill", "revive":
		w.locked(func() { w.nodes[args[0]].killed = verb == "kill" })
	case "event":
		w.nodes[args[0]].events.Add(eventlog.Event{At: time.Now(), Name: "something"})
	case "events":
		return []string{fmt.Sprint(len(w.nodes[args[0]].events.Missing(nil, maxEventBytes)))}
	case "poll":
		start, fresh := time.Now(), ""
		for _, r := range w.leader.tracker.Poll(w.t.Context(), nil).Rows {
			fresh += textIf(r.Fresh, " "+r.NodeID[:1])
		}
		return append(w.changes(), fmt.Sprintf("after %v, new reports of%s", time.Since(start).Round(tickInterval),
			fresh))
	case "table":
		t := w.nodes[args[0]].tracker.Table()
		for _, r := range t.Rows {
			effects = append(effects, fmt.Sprintf("%.1s: %v, budget %d, %s", r.NodeID, r.Role, r.BudgetBytes,
				describe(r)))
		}
		return append(effects, fmt.Sprint("hits of all members: ", t.Maps["m"].Hits))
	default:
		w.t.Fatalf("unknown command %q", verb)
	}
	return nil
}

func (w *world) start(name string) {
	n := &node{Node: w.net.Add(w.t, name+":1"), w: w, name: name, events: eventlog.New(uint64(name[0]))}
	n.tracker = New(Config{Metadata: n, Pool: n, Reporter: n, Now: time.Now,
		Log: hclog.NewNullLogger(),
		MemberInfo: func() MemberInfo {
			state, _ := n.state.Load().(string)
			return MemberInfo{Budget: 100 * int64(name[0]-'a'+1), State: state}
		},
		OnReport:       func(transport.NodeID, MemberInfo) {},
		OnHealthChange: func() {},
		Campaign:       func() { w.locked(func() { w.effects = append(w.effects, name+" campaigns") }) },
	})
	n.tracker.Serve(n.Pool)
	w.nodes[name], w.lastStatus[name] = n, "healthy"
	w.servers = append(w.servers, group.NewServers([]transport.NodeID{n.ID()}, nil)...)
	w.t.Cleanup(func() { time.Sleep(time.Second) }) // lets pending calls finish
}

func (w *world) elect(name string) {
	w.depose()
	ctx, cancel := context.WithCancel(w.t.Context())
	w.locked(func() { w.leader, w.depose = w.nodes[name], cancel })
	go w.leader.tracker.Lead(ctx, func(context.Context) {})
	time.Sleep(10 * time.Millisecond) // run commands after a tick and its responses
}

func describe(r Row) string {
	return []string{"healthy", "slow: " + r.SlowReason, "suspect", "dead"}[r.Health] +
		textIf(r.BadLink, ", and should not lead")
}

// wait advances the time by d, and returns the effects of each tick.
func (w *world) wait(d time.Duration) (effects []string) {
	for passed := tickInterval; passed <= d; passed += tickInterval {
		time.Sleep(tickInterval)
		for _, change := range w.changes() {
			effects = append(effects, fmt.Sprintf("%5.2fs %s", passed.Seconds(), change))
		}
	}
	return effects
}

// changes returns the messages and the leader's decisions since the last call.
func (w *world) changes() (changes []string) {
	synctest.Wait()
	t := w.leader.tracker.Table()
	dead, isDead := t.Dead(10 * time.Second)
	for _, r := range t.Rows {
		name, now := r.NodeID[:1], describe(r)+textIf(isDead && dead.NodeID == r.NodeID, ", and removable")
		if now != w.lastStatus[name] {
			w.lastStatus[name], changes = now, append(changes, name+" is "+now)
		}
	}
	w.locked(func() { changes, w.effects = append(changes, slices.Sorted(slices.Values(w.effects))...), nil })
	return changes
}
