package health

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/encoding/value"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
	"github.com/inelpandzic/imdgo/internal/wait"
	"github.com/inelpandzic/imdgo/monitor"
)

const (
	// Interval is the time between two tables for a member. A new member gets the first ones
	// sooner, because it may not know its leader yet.
	Interval      = time.Second
	firstInterval = 25 * time.Millisecond
	// tick is the time between two decisions about the members' health. With partitions, it is also
	// the time between two pings.
	tick = 250 * time.Millisecond
	// maxRoundTrip is the longest time of a question that says anything about the clocks of two
	// nodes.
	maxRoundTrip = 200 * time.Millisecond
)

// leading is the roster's work during one leadership. It waits for no member: each request has a
// goroutine.
type leading struct {
	*Roster
	former *Table // of the former leader
	began  time.Time
	woken  chan struct{}
	ended  <-chan struct{}
	looks  atomic.Int64 // the number of calls of Look
	calls  panics.Group

	mu      sync.Mutex // guards the fields below, and the members
	members []*member
	sums    map[string]Map // nil: a member has sent new figures
	newLogs bool           // a member has reported checkpoints since checkLogs
	stepped chan struct{}  // is closed after the next step
	watched time.Time      // when the last step was
	stalled time.Time      // when a step last came late
	ticks   time.Time      // when the next tick is due
	summary []state
}

// Lead collects the reports until ctx ends. Meanwhile it runs keep, which can use the table.
func (r *Roster) Lead(ctx context.Context, keep func(context.Context)) {
	l := &leading{Roster: r, former: r.table.Load(), began: time.Now(), watched: time.Now(),
		woken: make(chan struct{}, 1), stepped: make(chan struct{}), ended: ctx.Done()}
	l.calls.Fail = r.cfg.Fail
	r.pings.late(nil) // or a lost ping would count until this node follows again
	r.leading.Store(l)
	defer l.calls.End()
	l.calls.Go(func() { keep(ctx) })
	for ctx.Err() == nil {
		select {
		case <-time.After(l.step(ctx)):
		case <-l.woken:
		case <-ctx.Done():
		}
	}
	r.table.Store(l.newTable())
	r.leading.Store(nil)
}

// Leads reports whether the table is that of this node as the leader.
func (r *Roster) Leads() bool { return r.leading.Load() != nil }

// Wake is called when the members may have changed.
func (r *Roster) Wake() {
	if l := r.leading.Load(); l != nil {
		wait.Notify(l.woken)
	}
}

// Look asks all members for a report now, and from now on for their holdings. It waits for the
// members that are well, and for some slow ones. It returns nil if this node does not lead.
func (r *Roster) Look(ctx context.Context, slow []string) *Table {
	l := r.leading.Load()
	if l == nil {
		return nil
	}
	l.looks.Add(1)
	next, _ := l.awaits(slow)
	wait.Notify(l.woken)
	for waits := true; waits; next, waits = l.awaits(slow) {
		select {
		case <-next:
		case <-l.ended:
			return nil
		case <-ctx.Done():
			return nil
		}
	}
	return l.newTable()
}

// awaits reports whether the last look has to wait for the next step.
func (l *leading) awaits(slow []string) (next <-chan struct{}, waits bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.stepped, slices.ContainsFunc(l.members, func(m *member) bool {
		return m.looked < l.looks.Load() && (m.Health == Well || m.Health == Slow && slices.Contains(slow, m.NodeID))
	})
}

// follow makes the members those of Raft's configuration. The caller holds mu.
//
// A new leader goes on with the rows of the former one. Otherwise a dead member would stay for as
// long as the leader changes more often than dead members are removed.
func (l *leading) follow() {
	known := l.members
	l.members = nil
	for _, s := range l.cfg.Home.Servers() {
		i := slices.IndexFunc(known, func(m *member) bool { return m.NodeID == string(s.ID) })
		if i < 0 {
			i, known = len(known), append(known, l.inherit(s.ID))
		}
		m := known[i]
		if l.place(&m.Row, s); s.ID == l.cfg.Home.ServerID() {
			m.Role = monitor.RoleLeader
		}
		l.members = append(l.members, m)
	}
}

func (l *leading) inherit(id raft.ServerID) *member {
	m := &member{Row: l.former.Row(string(id)), found: time.Now(), bad: make(map[string]time.Time)}
	m.Health, m.Report = Well, nil
	m.frames, _ = l.heard(m) // the frames so far do not mean that the member answers now
	switch {
	case id == l.cfg.Home.ServerID():
		m.Silent, m.Error, m.Slow, m.ClockOffset = 0, "", "", 0
		m.take(l.cfg.MemberInfo(), nil)
	case m.Slow != "":
		m.blame(m.Slow)
	}
	return m
}

func (l *leading) heard(m *member) (frames uint64, connected bool) {
	addr, incarnation, _ := transport.SplitAddress(raft.ServerAddress(m.NodeID))
	frames, from := l.cfg.Hub.Heard(addr)
	return frames, from == incarnation
}

// step sends the requests that are due, and returns the time until the next step.
func (l *leading) step(ctx context.Context) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.follow()
	changed, look, ticks := l.judge(), l.looks.Load(), time.Until(l.ticks) <= 0
	if ticks {
		l.ticks = time.Now().Add(wait.Beat(tick))
	}
	if ticks && l.newLogs {
		l.newLogs = false
		l.checkLogs()
	}
	pause, table := time.Until(l.ticks), sync.OnceValue(l.newTable)
	for _, m := range l.members {
		if changed {
			m.due = time.Time{}
		}
		due := time.Until(m.due) <= 0
		asks := !m.asking && (due || m.looked < look)
		pings := ticks && (look > 0 || due || m.ping.Read() > minLate/slowFactor) || asks && (due || !m.connected)
		if pings && m.Role != monitor.RoleLeader && !m.ping.open.Swap(true) {
			l.calls.Go(func() { l.ping(ctx, m) })
		}
		if asks && due {
			m.due = time.Now().Add(min(max(firstInterval, time.Since(m.found)), wait.Beat(Interval)))
		}
		if asks {
			m.asking = true
			l.calls.Go(func() { l.ask(ctx, m, look, due, table) })
		} else if !m.asking {
			pause = min(pause, time.Until(m.due))
		}
	}
	if changed {
		l.calls.Go(l.cfg.Changed)
	}
	close(l.stepped)
	l.stepped = make(chan struct{})
	return pause
}

// judge decides about the health of all members, and reports whether anything has changed. If this
// process was suspended, it has not watched the members, and its own measurements are too long.
func (l *leading) judge() (changed bool) {
	watched := time.Since(l.watched)
	if l.watched = time.Now(); watched > 2*tick {
		watched, l.stalled = 2*tick, time.Now()
	}
	for _, m := range l.members {
		if m.Role == monitor.RoleLeader {
			m.waits.Disk, m.waits.LastWrite = l.cfg.Process.DiskWait()
		} else {
			frames, connected := l.heard(m)
			m.listen(frames, connected, min(watched, time.Since(m.found)))
		}
	}
	if time.Since(l.stalled) > maxSilence {
		findSlow(l.members)
	}
	var summary []state
	for _, m := range l.members {
		former := m.Health
		if m.Health = m.health(); m.Health == Slow && former == Well {
			reason := m.Slow
			l.calls.Go(func() { // without the mutex, because the logger is the user's
				l.cfg.Log.Warn("a member is slow", "event", "member_slow", "node", m.NodeID, "reason", reason)
			})
		}
		summary = append(summary, state{m, m.Role, m.Health, m.BadLink, m.Report != nil})
	}
	changed, l.summary = !slices.Equal(summary, l.summary), summary
	return changed
}

// state is the part of a row whose changes all members learn at once.
type state struct {
	member          *member
	role            monitor.Role
	health          Health
	apart, reported bool
}

// ping measures how long a member takes to answer. Without a connection, it first finds out who is
// at the member's address.
func (l *leading) ping(ctx context.Context, m *member) {
	m.ping.start()
	var answer pingResponse
	err := l.identify(ctx, m)
	if err == nil {
		var b []byte
		// see servePing for the body
		b, err = call(ctx, l.cfg.Hub, raft.ServerID(m.NodeID), pingKind, make([]byte, min(l.looks.Load(), 1)))
		_ = value.Unmarshal(b, rpc.MaxBody, &answer) // without an answer, the member waits for nothing
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	m.waits, m.failure = answer, err
	if m.ping.end(err); err != nil {
		wait.Notify(l.woken)
	}
}

// Reach finds out whether a node runs at its address at this moment. It is for decisions that
// cannot wait for the table, and for nodes that are no members yet. Nil means that it runs.
func (r *Roster) Reach(ctx context.Context, id raft.ServerID, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	addr, incarnation, _ := transport.SplitAddress(raft.ServerAddress(id))
	if now, err := r.cfg.Hub.Identify(ctx, addr); err != nil || now != incarnation {
		return cmp.Or(err, errRestarted)
	}
	return nil
}

// Responds reports whether a member shows a sign of life after the call, and before ctx is done. Any
// frame counts, so a member on a slow link need not respond to the ping in time.
func (r *Roster) Responds(ctx context.Context, id raft.ServerID) bool {
	addr, incarnation, _ := transport.SplitAddress(raft.ServerAddress(id))
	before, _ := r.cfg.Hub.Heard(addr)
	_, err := call(ctx, r.cfg.Hub, id, rpc.KindPing, nil)
	after, from := r.cfg.Hub.Heard(addr)
	return err == nil || from == incarnation && after != before
}

func (l *leading) identify(ctx context.Context, m *member) error {
	if _, connected := l.heard(m); connected {
		return nil
	}
	if err := l.Reach(ctx, raft.ServerID(m.NodeID), identifyTimeout); err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	m.absent, m.failure = 0, nil
	return nil
}
