package proposer

import (
	"sync/atomic"

	"github.com/inelpandzic/imdgo/internal/wait"
)

// A Trigger wakes an idle [Proposer]. It is created first, so that the components on which the proposer depends can
// use it. It is safe for concurrent use.
type Trigger struct {
	wake               chan struct{} // signaled when there is something to propose
	timestampRequested atomic.Bool   // a batch must be proposed even if it is empty
	commitPending      atomic.Bool   // see NotifyCommit
	commitAwaited      atomic.Bool   // see ExpediteCommit
}

// NewTrigger returns a Trigger for one Proposer.
func NewTrigger() *Trigger { return &Trigger{wake: make(chan struct{}, 1)} }

// RequestTimestamp makes the proposer append a batch soon, even an empty one, so that the followers learn
// the current cluster time. A node that just installed a snapshot needs that, because its reads miss until
// it knows the time.
func (t *Trigger) RequestTimestamp() {
	t.timestampRequested.Store(true)
	wait.Notify(t.wake)
}

// NotifyCommit makes the proposer tell the followers of a committed log entry that it did not propose itself, such as a
// configuration change.
func (t *Trigger) NotifyCommit() {
	t.commitPending.Store(true)
	wait.Notify(t.wake)
}

// ExpediteCommit makes the proposer send a delayed commit notice now, because a caller waits for the followers.
func (t *Trigger) ExpediteCommit() {
	t.commitAwaited.Store(true)
	wait.Notify(t.wake)
}
