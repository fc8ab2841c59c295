package workload

import (
	"math"
	"slices"
	"time"
)

// FaultLog records what the harness did to a cluster, for the checkers of guarantees that only a healthy cluster
// gives. It is not safe for concurrent use.
type FaultLog struct {
	start       time.Time
	cuts        []cut
	closes      []closing
	faults      []fault
	jumps       []jump
	recoveries  []time.Duration // in ascending order
	impairments []impairment
	erasures    []impairment // from the loss of a node's replicas until it was ready again
}

// Effect is what a fault can do to a cluster. Each value includes the previous one.
type Effect int

// The effects of faults.
const (
	NoEffect     Effect = iota
	Delay               // messages or reads are slightly late; a replica may lag
	Restart             // one node stops or joins, once the previous one is ready
	Disruption          // nodes may be slow or unreachable, or several may stop; a partition may be lost
	MajorityLoss        // most nodes lose their state; another cluster takes over
)

// fault is a period in which faults were active.
type fault struct {
	period
	effect Effect
}

// jump is a jump of one node's clock.
type jump struct{ at, length time.Duration }

// period is an interval, relative to the start of the run.
type period struct{ from, to time.Duration }

// forever is the end of a period that has not ended.
const forever = time.Duration(math.MaxInt64)

func (p period) overlaps(q period) bool { return p.from <= q.to && q.from <= p.to }

// cut is a period in which the link between two nodes did not work, in at least one direction.
type cut struct {
	period
	a, b string
}

// impairment is a period in which a node was slow or down.
type impairment struct {
	period
	node string
}

// closing is the period of a successful Close or Leave.
type closing struct {
	period
	node string
}

// NewFaultLog returns an empty log for a run with the given start time.
func NewFaultLog(start time.Time) *FaultLog { return &FaultLog{start: start} }

// Cut records that a link is cut until the next call of Heal.
func (l *FaultLog) Cut(a, b string) {
	l.cuts = append(l.cuts, cut{period{time.Since(l.start), forever}, a, b})
}

// Heal records that all links work again.
func (l *FaultLog) Heal() {
	now := time.Since(l.start)
	for i := range l.cuts {
		l.cuts[i].to = min(l.cuts[i].to, now)
	}
}

// Reset records that the connections between two nodes were reset.
func (l *FaultLog) Reset(a, b string) {
	now := time.Since(l.start)
	l.cuts = append(l.cuts, cut{period{now, now}, a, b})
}

// Closed records that a node's Close or Leave, which started at the given time, has succeeded.
func (l *FaultLog) Closed(node string, from time.Time) {
	l.closes = append(l.closes, closing{period{from.Sub(l.start), time.Since(l.start)}, node})
}

// Fault records that a fault of any kind was active from the given time until now.
func (l *FaultLog) Fault(from time.Time) { l.Record(Disruption, from) }

// Record is like Fault, for a fault whose effect is known.
func (l *FaultLog) Record(effect Effect, from time.Time) {
	l.faults = append(l.faults, fault{period{from.Sub(l.start), time.Since(l.start)}, effect})
}

// Recovered records that the cluster had recovered from all repaired faults at the given time.
func (l *FaultLog) Recovered(at time.Time) { l.recoveries = append(l.recoveries, at.Sub(l.start)) }

// Impair records that nodes are slow or down until the next call of Repair.
func (l *FaultLog) Impair(nodes ...string) {
	for _, node := range nodes {
		l.impairments = append(l.impairments, impairment{period{time.Since(l.start), forever}, node})
	}
}

// Halt records that a part of a node is blocked for d, which no repair shortens.
func (l *FaultLog) Halt(node string, d time.Duration) {
	now := time.Since(l.start)
	l.impairments = append(l.impairments, impairment{period{now, now + d}, node})
}

// Repair records that no node is impaired any longer.
func (l *FaultLog) Repair() {
	for i, open := range l.impairments {
		if open.to == forever {
			l.impairments[i].to = time.Since(l.start)
		}
	}
}

// Erase records that a node has lost its replicas, at the given time or later.
func (l *FaultLog) Erase(node string, from time.Time) {
	l.erasures = append(l.erasures, impairment{period{from.Sub(l.start), forever}, node})
}

// Ready records that WaitReady has succeeded on a node, so the replicas that it had lost have been replaced.
func (l *FaultLog) Ready(node string) {
	for i, e := range l.erasures {
		if e.node == node {
			l.erasures[i].to = min(e.to, time.Since(l.start))
		}
	}
}

// Jump records that a clock jumps ahead.
func (l *FaultLog) Jump(d time.Duration) { l.jumps = append(l.jumps, jump{time.Since(l.start), d}) }

// maxClockCorrection is how long a follower takes to correct its clock. It may be elected in that time.
const maxClockCorrection = time.Second

// jumped returns by how much jumps may have shortened a TTL that ran during p.
func (l *FaultLog) jumped(p period) (sum time.Duration) {
	for _, j := range l.jumps {
		if p.overlaps(period{j.at, j.at + maxClockCorrection}) {
			sum += j.length
		}
	}
	return sum
}

// wasCut reports whether the link between two nodes was cut during p.
func (l *FaultLog) wasCut(a, b string, p period) bool {
	return slices.ContainsFunc(l.cuts, func(c cut) bool {
		isLink := (c.a == a && c.b == b) || (c.a == b && c.b == a)
		return isLink && c.overlaps(p)
	})
}

// wasClosing reports whether a node was shutting down gracefully during p.
func (l *FaultLog) wasClosing(node string, p period) bool {
	return slices.ContainsFunc(l.closes, func(c closing) bool { return c.node == node && c.overlaps(p) })
}

// worstEffect returns the worst effect of the faults during p.
func (l *FaultLog) worstEffect(p period) (worst Effect) {
	if slices.ContainsFunc(l.cuts, func(c cut) bool { return c.overlaps(p) }) {
		worst = Disruption
	}
	for _, f := range l.faults {
		if f.overlaps(p) {
			worst = max(worst, f.effect)
		}
	}
	return worst
}

// SettleTime is how long a fault may still affect a cluster that has recovered: broken connections have yet to be
// redialed, and the leader's view of the members is a second old.
const SettleTime = 2 * time.Second

// lingeringEffect is like worstEffect, but includes earlier faults, unless the cluster had recovered from them and
// settled. The bootstrap counts as a restart.
func (l *FaultLog) lingeringEffect(p period) Effect {
	for _, at := range slices.Backward(l.recoveries) {
		if at+SettleTime <= p.from {
			return l.worstEffect(period{at + 1, p.to})
		}
	}
	return max(Restart, l.worstEffect(period{0, p.to}))
}
