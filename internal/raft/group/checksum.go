package group

import (
	"context"
	"time"

	"github.com/inelpandzic/imdgo/internal/wait"
)

// While all CPUs are busy, Go polls the network only every 10 ms, which each hop of a write would then wait. So hashing
// pauses for hashPause after each hashBurst.
const (
	hashBurst = 2 * time.Millisecond
	hashPause = 200 * time.Microsecond
)

// maxChecksums limits the checksums that run at once. A second one lets Verify start over without pausing writes.
const maxChecksums = 2

// startChecksums hashes the entries in the background, if the last log entry has asked for that. The caller holds mu.
func (m *stateMachine) startChecksums() {
	life := m.replica.life
	for _, task := range m.group.State.TakeChecksumTasks() {
		m.awaitChecksums(maxChecksums - 1)
		done := make(chan struct{})
		m.checksums = append(m.checksums, done)
		run := func() {
			defer close(done)
			task(newPace(life.ctx))
		}
		started := life.calls.Go(run)
		if !started {
			run() // the replica has stopped, so the task soon closes its view
		}
	}
}

// awaitChecksums waits until only the latest n checksums can still be running. The caller holds mu, so writes pause.
// The wait is as long as hashing the rest of the entries takes, which needs neither mu nor another node.
func (m *stateMachine) awaitChecksums(n int) {
	for len(m.checksums) > n {
		<-m.checksums[0]
		m.checksums = m.checksums[1:]
	}
}

// newPace returns the argument of an [fsm.ChecksumTask].
func newPace(ctx context.Context) func() error {
	resumed := time.Now()
	return func() error {
		if time.Since(resumed) >= hashBurst {
			wait.Sleep(ctx, hashPause)
			resumed = time.Now()
		}
		return ctx.Err()
	}
}
