package group

import (
	"context"
	"time"

	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/wait"
)

// While all CPUs are busy, Go polls the network only every 10 ms, which each hop of a write would then wait. So hashing
// pauses for hashPause after each hashBurst.
const (
	hashBurst = 2 * time.Millisecond
	hashPause = 200 * time.Microsecond
)

const (
	// maxChecksums limits the checksums that run at once. With two, the first can still end after Verify has started
	// over.
	maxChecksums = 2
	// maxChecksumWait is how long writes wait for a checksum that holds memory.
	maxChecksumWait = time.Second
)

// A checksum is a running or recent [fsm.ChecksumTask].
type checksum struct {
	cancel context.CancelFunc
	done   chan struct{}
}

// startChecksums hashes the entries in the background, if the last log entry has asked for that. The caller holds mu.
func (m *stateMachine) startChecksums() {
	for _, task := range m.group.State.TakeChecksumTasks() {
		m.startChecksum(task)
	}
}

func (m *stateMachine) startChecksum(task fsm.ChecksumTask) {
	m.cancelChecksums(maxChecksums - 1)
	ctx, cancel := context.WithCancel(m.replica.life.ctx)
	c := checksum{cancel, make(chan struct{})}
	m.checksums = append(m.checksums, c)
	run := func() {
		defer close(c.done)
		defer cancel()
		task(newPace(ctx))
	}
	started := m.replica.life.calls.Go(run)
	if !started {
		run() // the replica has stopped, so the task soon closes its view
	}
}

// cancelChecksums ends all but the latest n checksums. A task needs neither mu, which the caller holds, nor more than
// one batch of entries to notice.
func (m *stateMachine) cancelChecksums(n int) {
	for len(m.checksums) > n {
		m.checksums[0].cancel()
		<-m.checksums[0].done
		m.checksums = m.checksums[1:]
	}
}

// endChecksums frees the memory of the checksums. It lets them finish if they do so soon, or Verify would never succeed
// in a full cache under load. The caller holds mu, so writes pause meanwhile.
func (m *stateMachine) endChecksums() {
	defer m.cancelChecksums(0)
	timer := time.NewTimer(maxChecksumWait)
	defer timer.Stop()
	select {
	case <-m.checksums[len(m.checksums)-1].done:
	case <-timer.C:
		m.group.cfg.Log.Warn("gave up hashing the entries for Verify, because writes need the memory",
			"event", "checksum_aborted")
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
