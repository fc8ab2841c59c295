package health

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/value"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
	"github.com/inelpandzic/imdgo/internal/wait"
	"github.com/inelpandzic/imdgo/monitor"
)

const (
	// Interval is how often the leader sends a member the health table. A new member receives it more
	// often, starting at initialInterval, because it discards tables until it knows who the leader is.
	Interval        = time.Second
	initialInterval = 25 * time.Millisecond
	// tableGapPerRow times the number of rows is the minimum time between a non-voter's last table and one that
	// is sent early because of a change.
	tableGapPerRow = 10 * time.Millisecond
	// tickInterval is how often the leader reassesses the members' health. Once there are partitions, it is also
	// the ping interval.
	tickInterval = 250 * time.Millisecond
	// maxRoundTrip is the longest round trip from which a clock offset is estimated.
	maxRoundTrip = 200 * time.Millisecond
)

// leadership is the tracker's state during one term as leader. It never blocks on a member: each request
// runs in its own goroutine.
type leadership struct {
	*Tracker
	previousTable *Table // the previous leader's table
	startTime     time.Time
	wake          chan struct{}
	done          <-chan struct{} // closed when the term is over
	round         atomic.Int64    // current poll round; see [Tracker.Poll]
	calls         panics.Group

	mu                sync.Mutex // guards the fields below, and the members
	members           []*member
	mapTotals         map[string]Map  // nil after a member sends new statistics
	hasNewCheckpoints bool            // a member has reported checkpoints since checkLogs
	stepDone          wait.Signal     // broadcast after each step
	lastStep          time.Time       // when the last step ran
	lastStall         time.Time       // when this process last appeared to be suspended
	nextTick          time.Time       // when the next tick is due
	summary           []memberSummary // as of the last step, to detect changes
}

// Lead collects reports until ctx is done. It runs maintain concurrently, once the leader's table is
// available.
func (tr *Tracker) Lead(ctx context.Context, maintain func(context.Context)) {
	l := &leadership{Tracker: tr, previousTable: tr.table.Load(), startTime: time.Now(), lastStep: time.Now(),
		wake: make(chan struct{}, 1), done: ctx.Done()}
	l.calls.Fail = tr.cfg.Fail
	tr.pings.update(nil) // discard pings sent as a follower, or a lost one would later count as a delay
	l.syncMembers()      // nothing else can use l yet
	l.inheritReachability()
	tr.leadership.Store(l)
	defer l.calls.CatchAndWait()
	l.calls.Go(func() { maintain(ctx) })
	for ctx.Err() == nil {
		select {
		case <-time.After(l.step(ctx)):
		case <-l.wake:
		case <-ctx.Done():
		}
	}
	tr.table.Store(l.newTable())
	tr.leadership.Store(nil)
}

// IsLeading reports whether Lead is running, so that the table is this node's own.
func (tr *Tracker) IsLeading() bool { return tr.leadership.Load() != nil }

// Wake tells the tracker that the configuration may have changed.
func (tr *Tracker) Wake() {
	if l := tr.leadership.Load(); l != nil {
		wait.Notify(l.wake)
	}
}

// Poll requests a fresh report from every member, and enables replica statistics in all future reports. It
// waits for the healthy members, and for the slow members whose IDs are listed in slow. Each call starts a
// new poll round. Poll returns nil if this node is not the leader or ctx is done.
func (tr *Tracker) Poll(ctx context.Context, slow []transport.NodeID) *Table {
	l := tr.leadership.Load()
	if l == nil {
		return nil
	}
	l.round.Add(1)
	next, _ := l.pollPending(slow)
	wait.Notify(l.wake)
	for pending := true; pending; next, pending = l.pollPending(slow) {
		select {
		case <-next:
		case <-l.done:
			return nil
		case <-ctx.Done():
			return nil
		}
	}
	return l.newTable()
}

// pollPending reports whether the current poll round is still waiting for a member, and returns a channel
// that is closed after the next step.
func (l *leadership) pollPending(slow []transport.NodeID) (next <-chan struct{}, pending bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.stepDone.Next(), slices.ContainsFunc(l.members, func(m *member) bool {
		return m.round < l.round.Load() && (m.Health == Healthy || (m.Health == Slow && slices.Contains(slow, m.ID())))
	})
}

// syncMembers updates l.members from the Raft configuration. The caller must hold mu.
//
// A new leader inherits its predecessor's rows. Otherwise a dead member would never be removed while
// leaders change more often than the removal timeout.
func (l *leadership) syncMembers() {
	known := l.members
	l.members = nil
	servers := l.cfg.Metadata.Servers()
	for _, id := range servers.IDs() {
		i := slices.IndexFunc(known, func(m *member) bool { return m.ID() == id })
		if i < 0 {
			i = len(known)
			known = append(known, l.inherit(id))
		}
		m := known[i]
		setAddressAndRole(&m.Row, servers)
		if id == l.cfg.Metadata.ID() {
			m.Role = monitor.RoleLeader
		}
		l.members = append(l.members, m)
	}
}

// inherit returns the initial state for a member, based on its row in the previous leader's table.
func (l *leadership) inherit(id transport.NodeID) *member {
	m := &member{Row: l.previousTable.Row(id), firstSeen: time.Now(), badLinks: make(map[transport.NodeID]time.Time)}
	m.Health = Healthy
	m.State = ""
	m.Report = nil
	m.frames, _ = l.framesFrom(m) // earlier frames do not prove that the member is alive now
	switch {
	case id == l.cfg.Metadata.ID():
		m.Silence = 0
		m.Error = ""
		m.SlowReason = ""
		m.ClockOffset = 0
		m.update(l.cfg.MemberInfo(), nil)
	case m.SlowReason != "":
		m.markSlow(m.SlowReason)
	}
	return m
}

func (l *leadership) framesFrom(m *member) (frames uint64, connected bool) {
	frames, from := l.cfg.Pool.FramesReceived(m.ID().Name())
	return frames, from == m.ID().Incarnation()
}

// step sends the requests that are due, and returns the time until the next step.
func (l *leadership) step(ctx context.Context) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.syncMembers()
	changed := l.assess()
	round := l.round.Load()
	tickDue := time.Until(l.nextTick) <= 0
	if tickDue {
		l.nextTick = time.Now().Add(wait.UntilNextTick(tickInterval))
	}
	if tickDue && l.hasNewCheckpoints {
		l.hasNewCheckpoints = false
		l.checkLogs()
	}
	delay := time.Until(l.nextTick)
	table := sync.OnceValue(l.newTable)
	for _, m := range l.members {
		if changed {
			m.expediteTable(len(l.members))
		}
		tableDue := time.Until(m.nextTableAt) <= 0
		sendRequest := !m.reportInFlight && (tableDue || m.round < round)
		pingOnTick := round > 0 || tableDue || m.pinger.Read() > minSlowLatency/slowFactor
		pingWithRequest := tableDue || !m.connected
		sendPing := (tickDue && pingOnTick) || (sendRequest && pingWithRequest)
		if sendPing && m.Role != monitor.RoleLeader {
			wasInFlight := m.pinger.inFlight.Swap(true)
			if !wasInFlight {
				l.calls.Go(func() { l.ping(ctx, m) })
			}
		}
		if sendRequest && tableDue {
			m.lastTableAt = time.Now()
			m.nextTableAt = time.Now().Add(min(max(initialInterval, time.Since(m.firstSeen)),
				wait.UntilNextTick(Interval)))
		}
		if sendRequest {
			m.reportInFlight = true
			l.calls.Go(func() { l.requestReport(ctx, m, round, tableDue, table) })
		} else if !m.reportInFlight {
			delay = min(delay, time.Until(m.nextTableAt))
		}
	}
	if changed {
		l.calls.Go(l.cfg.OnHealthChange)
	}
	l.stepDone.Broadcast()
	return delay
}

// expediteTable schedules the member's next table early, because it has changed. A voter gets it immediately,
// since it may be the next leader. For the others, changes are coalesced. Otherwise n joining nodes would each
// cause n tables of n rows.
func (m *member) expediteTable(rows int) {
	at := m.lastTableAt
	if !m.IsVoter() {
		at = at.Add(time.Duration(rows) * tableGapPerRow)
	}
	if at.Before(m.nextTableAt) {
		m.nextTableAt = at
	}
}

// assess updates the health of all members and reports whether anything changed. It discounts time in which
// this process was suspended: the members were not observed then, and the measured latencies are too high.
func (l *leadership) assess() (changed bool) {
	elapsed := time.Since(l.lastStep)
	l.lastStep = time.Now()
	if elapsed > 2*tickInterval {
		elapsed = 2 * tickInterval
		l.lastStall = time.Now()
	}
	for _, m := range l.members {
		if m.Role == monitor.RoleLeader {
			m.lastPing.DiskWait, m.lastPing.LastWrite = l.cfg.Reporter.DiskWait()
		} else {
			frames, connected := l.framesFrom(m)
			m.observeTraffic(frames, connected, min(elapsed, time.Since(m.firstSeen)))
		}
	}
	if time.Since(l.lastStall) > suspectTimeout {
		markSlowMembers(l.members)
	}
	var summary []memberSummary
	for _, m := range l.members {
		previous := m.Health
		m.Health = m.health()
		if m.Health == Slow && previous == Healthy {
			reason := m.SlowReason
			l.calls.Go(func() { // the logger is user code, so mu must not be held
				l.cfg.Log.Warn("member is slow", "event", "member_slow", "node", m.NodeID, "reason", reason)
			})
		}
		// The state of a non-voter waits for the next table: there can be many, and load can make them all lag.
		inactiveVoter := m.IsVoter() && m.Error == "" && m.State != ""
		summary = append(summary, memberSummary{m, m.Role, m.Health, m.BadLink, m.Report != nil, inactiveVoter})
	}
	l.logReachability()
	changed = !slices.Equal(summary, l.summary)
	l.summary = summary
	return changed
}

// inheritReachability continues from the events of earlier leaders. Otherwise, a member that returns during an election
// would stay unreachable in the events, and one that does not would be logged by each leader.
func (l *leadership) inheritReachability() {
	events, _, _ := l.cfg.Reporter.EventLog().Since(0)
	for _, e := range events {
		if e.Name != "member_unreachable" && e.Name != "member_reachable" {
			continue
		}
		for _, m := range l.members {
			if slices.Contains(e.Details, m.NodeID) {
				m.isLoggedMissing = e.Name == "member_unreachable"
			}
		}
	}
}

// logReachability logs the members that have become unreachable, or reachable again. A leader that does not hear from a
// majority may be the one that is cut off, so it blames only the members that have exited. The caller must hold mu.
func (l *leadership) logReachability() {
	margin := 0
	for _, m := range l.members {
		if m.IsVoter() && m.observedSilence < suspectTimeout/2 { // the silences of a cut do not start all at once
			margin++
		} else if m.IsVoter() {
			margin--
		}
	}
	for _, m := range l.members {
		id := m.NodeID
		switch {
		case !m.isLoggedMissing && m.Health >= Suspect && (margin > 0 || m.hasExited()):
			m.isLoggedMissing = true
			lastContact := l.cfg.Now().Add(-m.Silence)
			l.calls.Go(func() { // the logger is user code, so mu must not be held
				l.cfg.Log.Warn("member is unreachable", "event", "member_unreachable", "node", id,
					"last_contact", lastContact)
			})
		case m.isLoggedMissing && m.Error == "" && m.responded:
			m.isLoggedMissing = false
			l.calls.Go(func() { l.cfg.Log.Info("member is reachable again", "event", "member_reachable", "node", id) })
		}
	}
}

// memberSummary is the part of a row whose changes are sent early; see expediteTable.
type memberSummary struct {
	member            *member
	role              monitor.Role
	health            Health
	badLink, reported bool
	inactiveVoter     bool
}

// ping measures a member's round-trip time. Without a connection, it first verifies which process is at the
// member's address.
func (l *leadership) ping(ctx context.Context, m *member) {
	m.pinger.start()
	var resp pingResponse
	err := l.identify(ctx, m)
	if err == nil {
		var b []byte
		// A non-empty body tells the member to ping the other followers; see servePing.
		b, err = call(ctx, l.cfg.Pool, m.ID(), rpc.KindHealthPing,
			make([]byte, min(l.round.Load(), 1)))
		_ = value.Unmarshal(b, rpc.MaxBody, &resp) // on error, the response stays zero
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	m.lastPing = resp
	m.pingErr = err
	m.pinger.finish(err)
	if err != nil {
		wait.Notify(l.wake)
	}
}

// Probe returns nil if the node with the given ID is running at its address right now. It is for decisions
// that cannot wait for the table, and for nodes that are not members yet.
func (tr *Tracker) Probe(ctx context.Context, id transport.NodeID, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if current, err := tr.cfg.Pool.Identify(ctx, id.Name()); err != nil || current != id.Incarnation() {
		return cmp.Or(err, errRestarted)
	}
	return nil
}

// Responds reports whether a member shows a sign of life after the call, and before ctx is done. Any
// frame counts, so a member on a slow link need not respond to the ping in time.
func (tr *Tracker) Responds(ctx context.Context, id transport.NodeID) bool {
	before, _ := tr.cfg.Pool.FramesReceived(id.Name())
	_, err := call(ctx, tr.cfg.Pool, id, rpc.KindPing, nil)
	after, from := tr.cfg.Pool.FramesReceived(id.Name())
	return err == nil || (from == id.Incarnation() && after != before)
}

// identify returns nil if the leader is connected to m, or m's process is still running at its address.
func (l *leadership) identify(ctx context.Context, m *member) error {
	if _, connected := l.framesFrom(m); connected {
		return nil
	}
	if err := l.Probe(ctx, m.ID(), identifyTimeout); err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	m.observedSilence = 0
	m.pingErr = nil
	return nil
}
