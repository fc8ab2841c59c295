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

// startChecksums hashes the entries in the background, if the last log entry has asked for that.
func (m *stateMachine) startChecksums() {
	life := m.replica.life
	for _, task := range m.group.State.TakeChecksumTasks() {
		run := func() { task(newPace(life.ctx)) }
		started := life.calls.Go(run)
		if !started {
			run() // the replica has stopped, so the task soon closes its view
		}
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
