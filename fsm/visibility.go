package fsm

import (
	"sync"
	"sync/atomic"
)

// Visibility hides all entries from readers while the state is older than one that this node may have shown before.
type Visibility struct {
	mu         *sync.Mutex // the machine's mutex
	state      *state
	tables     *tables
	changeLogs *ChangeLogs

	newestSeen newestSeen  // see HideUntilCaughtUp
	isBehind   bool        // the state is older than newestSeen
	replaying  bool        // see HideDuringReplay
	replayed   atomic.Bool // FinishReplay has revealed the entries
}

// newestSeen identifies the newest state that readers on this node may have seen before a Reset: version is
// the state's version, and firstVersion, the version at which its cluster started, identifies that cluster.
type newestSeen struct{ firstVersion, version uint64 }

// HideUntilCaughtUp hides all entries from readers after the next [Machine.Reset], until the state has
// again reached the version that it has now. Call it before a Reset after which the node may replay its
// cluster's log. Readers would otherwise see each key step through its past values.
func (v *Visibility) HideUntilCaughtUp() {
	v.mu.Lock()
	defer v.mu.Unlock()
	if !v.isBehind && v.state.version > 0 {
		v.newestSeen = newestSeen{v.state.removals.firstVersion, v.state.version}
	}
}

// update hides all entries while the state is older than newestSeen, and reveals them once it has
// caught up. Versions of different clusters are not comparable. The caller holds mu.
func (v *Visibility) update() {
	sameCluster := v.state.version == 0 || v.state.removals.firstVersion == v.newestSeen.firstVersion
	behind := sameCluster && v.state.version < v.newestSeen.version
	if behind == v.isBehind {
		return
	}
	v.isBehind = behind
	if !behind {
		v.newestSeen = newestSeen{}
	}
	v.publish()
}

// HideDuringReplay hides all entries from readers until [Visibility.FinishReplay]. Call it before a snapshot and a
// log are read from disk: the snapshot holds entries that the log, or the cluster, has since deleted.
func (v *Visibility) HideDuringReplay() { v.setReplaying(true) }

// FinishReplay ends [Visibility.HideDuringReplay]. Call it on any proof that the state includes all writes that were
// acknowledged before this process started. Repeated calls take no lock.
func (v *Visibility) FinishReplay() {
	if !v.replayed.Load() {
		v.setReplaying(false)
	}
}

func (v *Visibility) setReplaying(replaying bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.replaying != replaying {
		v.replaying = replaying
		v.publish()
		v.changeLogs.publish()
	}
	v.replayed.Store(!replaying)
}

// publish hides or reveals all tables. The caller holds mu.
func (v *Visibility) publish() { v.tables.setHidden(v.isBehind || v.replaying) }
