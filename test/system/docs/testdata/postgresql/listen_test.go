package postgresql

import (
	"fmt"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo/imdgotest"
)

func TestChangedRowsAreInvalidated(t *testing.T) {
	t.Parallel()
	s := startService(t)
	s.fill(4)
	for _, test := range []struct {
		statement string
		changed   []int64
	}{
		{`UPDATE users SET name = 'new' WHERE id = 1`, []int64{1}},
		{`DELETE FROM users WHERE id = 2`, []int64{2}},
		{`INSERT INTO users VALUES (-1, 'new')`, []int64{-1}},
		{`UPDATE users SET id = -3 WHERE id = 3`, []int64{3, -3}},
	} {
		s.fill(test.changed...)
		s.exec(test.statement)
		s.awaitInvalidated(test.changed...)
		s.wantCached(4)
	}
}

// TestBulkUpdate does not run in parallel, because other tests would distort the time that it logs.
func TestBulkUpdate(t *testing.T) {
	// With the latency, a listener that waited for each invalidation would need more than waitTimeout.
	for _, latency := range []time.Duration{0, waitTimeout / numRows} {
		t.Run(fmt.Sprint("latency ", latency), func(t *testing.T) {
			s := startService(t)
			s.fill(0)
			s.fill(allRows()...)
			s.cluster.Delay("n1", "n2", latency)
			s.cluster.Delay("n1", "n3", latency)
			s.cluster.Delay("n2", "n3", latency)
			s.exec(`UPDATE users SET name = 'new'`)
			committed := time.Now()
			s.awaitInvalidated(allRows()...)
			t.Logf("%d rows were invalidated on all instances %v after the commit", numRows, time.Since(committed))
			s.wantCached(0)
		})
	}
}

func TestTruncate(t *testing.T) {
	t.Parallel()
	s := startService(t)
	s.fill(allRows()...)
	s.exec(`TRUNCATE users`)
	s.awaitInvalidated(allRows()...)
}

func TestKilledConnections(t *testing.T) {
	t.Parallel()
	s := startService(t)
	s.fill(1)
	s.exec(`ALTER ROLE listener NOLOGIN`)
	s.exec(`SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'listener'`)
	s.awaitListeners(0, "true")
	s.exec(`UPDATE users SET name = 'new' WHERE id = 1`)
	s.wantCached(1)

	s.exec(`ALTER ROLE listener LOGIN`)
	s.awaitInvalidated(1)
	s.awaitListeners(numInstances, "true")
}

func TestDatabaseRestart(t *testing.T) {
	t.Parallel()
	s := startService(t)
	s.fill(1)
	s.exec(`ALTER ROLE listener NOLOGIN`) // so that the update precedes the reconnects
	s.database.Restart()
	s.exec(`UPDATE users SET name = 'new' WHERE id = 1`)
	s.wantCached(1)

	s.exec(`ALTER ROLE listener LOGIN`)
	s.awaitInvalidated(1)
	s.awaitListeners(numInstances, "true")
}

func TestSilentConnections(t *testing.T) {
	t.Parallel()
	s := startService(t)
	s.fill(1)
	before := s.proxy.logins.Load()
	s.proxy.silence()
	s.exec(`UPDATE users SET name = 'new' WHERE id = 1`)
	s.wantCached(1)

	// Each listener gives up its connection. Its next one is silent too, from the start.
	imdgotest.Eventually(t, waitTimeout, func() error {
		noticed := s.proxy.logins.Load() - before
		if noticed < numInstances {
			return fmt.Errorf("only %d listeners have noticed the silence", noticed)
		}
		return nil
	})
	s.proxy.repair()
	s.awaitInvalidated(1)
}

// A listener that took an idle connection for a dead one would empty the map every few seconds.
func TestIdleConnectionsAreKept(t *testing.T) {
	t.Parallel()
	s := startService(t)
	s.fill(1, 2)
	s.awaitListeners(numInstances, "query LIKE '%ping%'")
	s.exec(`UPDATE users SET name = 'new' WHERE id = 1`)
	s.awaitInvalidated(1)
	s.wantCached(2)
}

func allRows() []int64 {
	ids := make([]int64, numRows)
	for i := range ids {
		ids[i] = int64(i + 1)
	}
	return ids
}
