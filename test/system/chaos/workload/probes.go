package workload

import (
	"slices"
	"time"

	"github.com/inelpandzic/imdgo/test/system/chaos/call"
)

// probes holds the probes of the [freshness] workload, in start order. They show which processes were healthy, and
// which were members.
type probes struct {
	byProcess map[process][]*Event
	ofMembers []*Event                 // not of partitions, which may still serve a removed process
	nodes     map[string]string        // node names, by node ID
	firstSeen map[string]time.Duration // when a call first reported each cluster
}

func probesOf(calls []*Event) *probes {
	p := &probes{byProcess: map[process][]*Event{}, nodes: map[string]string{}, firstSeen: map[string]time.Duration{}}
	for _, e := range calls {
		if _, ok := p.firstSeen[e.cluster()]; !ok {
			p.firstSeen[e.cluster()] = e.From
		}
		if e.Call.Kind == call.Probe {
			p.byProcess[e.process()] = append(p.byProcess[e.process()], e)
			p.nodes[e.Result.Member.ID] = e.Node
		}
		if e.Call.Map == probeMap {
			p.ofMembers = append(p.ofMembers, e)
		}
	}
	return p
}

// cluster returns the cluster of the node at the end of a call.
func (e *Event) cluster() string { return e.Result.Clusters[1] }

// stayedIn reports whether the node was in a cluster at the start and at the end of a call.
func (e *Event) stayedIn(cluster string) bool {
	return e.Result.Clusters == [2]string{cluster, cluster}
}

// passed reports whether a probe has reached the leader, and caught up with it.
func passed(probe *Event) bool {
	return probe.Result.Outcome <= call.Absent && probe.stayedIn(probe.cluster())
}

// around returns the last probe that a process completed before a write, and the first that it started afterwards.
// Both test the Raft group of entry. Either may be nil.
func (p *probes) around(on process, write *Event, entry mapKey) (before, after *Event) {
	want := probeOf(entry)
	for _, e := range p.byProcess[on] {
		switch {
		case e.Call.Map != want.Map || !slices.Equal(e.Call.Keys, want.Keys):
		case e.EndSeq < write.StartSeq:
			before = e
		case e.StartSeq > write.EndSeq:
			return before, e
		}
	}
	return before, nil
}
