package group

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/telemetry/metrics"
	"github.com/inelpandzic/imdgo/internal/transport"
)

// slowLog simulates a log on a slow disk.
type slowLog struct {
	logStore
	delay time.Duration
	disk  *metrics.Stopwatch
}

func (l slowLog) StoreLogs(entries []*raft.Log) error {
	l.disk.Start()
	defer l.disk.Stop()
	time.Sleep(l.delay)
	return l.logStore.StoreLogs(entries)
}

// sealDuringAppend seals the epoch while Raft handles one append and another waits. Each is followed by a further
// attempt. It returns the last index of the sealed log.
func (l *testLeader) sealDuringAppend(followers ...transport.NodeID) uint64 {
	l.t.Helper()
	var appending sync.WaitGroup
	defer appending.Wait()
	for range 2 {
		appending.Go(func() {
			_ = l.commit() // the sealed log shows the outcomes
			_ = l.commit()
		})
		synctest.Wait()
	}
	epochs := Epochs{group: l.group}
	defer epochs.Discard()
	report, err := epochs.Seal(followers)
	if err != nil {
		l.t.Fatal(err)
	}
	return report.End().Index
}

// A learner that lacked the last entry would start over in the next epoch, and could miss that epoch's last entry too.
func TestSealReplicatesTheEntryThatIsBeingStored(t *testing.T) {
	for _, delay := range []time.Duration{sealTimeout / 20, 3 * sealTimeout} {
		synctest.Test(t, func(t *testing.T) {
			l := newTestLeader(t, 1)
			l.log.logStore = slowLog{l.log.logStore, delay, &l.group.Disk}
			l.mustCommit()
			l.b.appendDelay.Store(int64(10 * time.Millisecond))
			want := l.raft.LastIndex() + 2
			last := l.sealDuringAppend(l.b.ID)
			if last != want {
				t.Errorf("with disk writes of %v, the sealed log ends at %d, want %d", delay, last, want)
			}
			if got := l.b.lastIndex.Load(); got != last {
				t.Errorf("with disk writes of %v, the follower has the log up to %d, want %d", delay, got, last)
			}
		})
	}
}

func TestSealWithoutQuorumWaitsOnlyForFollowers(t *testing.T) {
	for followers, want := range []time.Duration{0, sealTimeout} {
		synctest.Test(t, func(t *testing.T) {
			l := newTestLeader(t, 1)
			l.b.appendDelay.Store(int64(time.Hour))
			l.c.appendDelay.Store(int64(time.Hour))
			nodes := []transport.NodeID{l.ID(), l.b.ID}
			start := time.Now()
			l.sealDuringAppend(nodes[:1+followers]...)
			if got := time.Since(start); got != want {
				t.Errorf("with %d followers, Seal took %v, want %v", followers, got, want)
			}
		})
	}
}
