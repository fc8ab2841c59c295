package membership

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo/internal/raft/group"
)

// A leader that removed leaving nodes must respond to them before it closes.
func TestLeaveWaitsForPendingLeaveResponses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		noCluster := &group.Replica{Identity: new(group.Identity)}
		m := &Member{local: &local{cfg: Config{Process: new(Process)}, metadata: noCluster}}
		m.cfg.Process.pendingLeaves.add()
		time.AfterFunc(50*time.Millisecond, m.cfg.Process.pendingLeaves.done)
		start := time.Now()
		if err := m.Leave(t.Context()); err != nil || time.Since(start) < 50*time.Millisecond {
			t.Errorf("Leave returned %v after %v, want nil after the response", err, time.Since(start))
		}
	})
}
