//go:build linux

// Package test runs the example as real processes, and checks its responses against imdgo's guarantee.
package test

import (
	"errors"
	"net"
	"net/http"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo/imdgotest"
)

func TestPostgreSQL(t *testing.T) {
	if testing.Short() {
		t.Skip("takes over a minute")
	}
	db := startPostgres(t)
	all := startInstances(t, db.url)
	l := startLoad(t, all)
	defer l.stop()
	l.awaitProgress()

	lost := killAfterCommit(t, db, all[0])
	l.record(func(h *history) {
		h.updates = append(h.updates, lost)
		h.killed[lost.process] = lost.start
	})
	l.awaitProgress()
	all[0].restart(t)
	l.awaitProgress()
	restartEach(t, l)

	// The TTL is an hour, so only the reload that the guarantee promises can replace the old product by then.
	time.Sleep(time.Until(lost.end.Add(stalenessBound)))
	l.awaitProgress()
	for _, in := range all {
		l.read(in, quiet)
	}
	l.stop()
	l.history.judge(t)
	checkInvalidationWasLost(t, l.history, lost)
	checkShutdownDrains(t, db, all[0])
}

func TestSQLite(t *testing.T) {
	all := startInstances(t, "")
	l := startLoad(t, all)
	defer l.stop()
	l.awaitProgress()
	l.record(func(h *history) { h.killed[all[0].name()] = time.Now() })
	all[0].kill(t)
	l.awaitProgress()
	all[0].restart(t)
	restartEach(t, l)
	l.stop()
	l.history.judge(t)
}

// restartEach performs a rolling restart.
func restartEach(t *testing.T, l *load) {
	for _, in := range l.all {
		in.stop(t)
		in.restart(t)
		l.awaitProgress()
	}
}

// killAfterCommit updates the quiet product, and kills the instance between its commit and its invalidation. It
// suspends the instance while the statement waits for a lock, so the instance never learns of the commit.
func killAfterCommit(t *testing.T, db postgres, in *instance) call {
	const revision = 2
	start := time.Now()
	result := make(chan error, 1)
	release := db.holdUpdate(t, quiet, func() {
		_, err := in.product(http.MethodPut, quiet)
		result <- err
	})
	in.suspend(t)
	release()
	db.awaitRevision(t, quiet, revision)
	in.kill(t)
	err := <-result
	if err == nil {
		t.Fatal("the killed instance has acknowledged its update")
	}
	return call{span{start, time.Now()}, in.name(), quiet, revision, true}
}

// checkInvalidationWasLost makes sure that the cache held the old product, and that nothing removed it.
func checkInvalidationWasLost(t *testing.T, h history, lost call) {
	for _, read := range slices.Backward(h.reads) {
		isOld := read.id == lost.id && read.revision < lost.revision
		if isOld && read.start.After(lost.end) {
			t.Logf("the old product was served until %v after the kill", read.start.Sub(lost.end))
			return
		}
	}
	t.Error("no instance served the old product after the kill, so the test shows nothing about lost invalidations")
}

// checkShutdownDrains sends SIGTERM during an update, which must still succeed, including its invalidation.
func checkShutdownDrains(t *testing.T, db postgres, in *instance) {
	result := make(chan error, 1)
	release := db.holdUpdate(t, quiet, func() {
		_, err := in.product(http.MethodPut, quiet)
		result <- err
	})
	must(t, in.Process.Signal(syscall.SIGTERM))
	imdgotest.Eventually(t, waitTimeout, func() error {
		conn, err := net.Dial("tcp", in.addr)
		if err != nil {
			return nil
		}
		conn.Close()
		return errors.New("the instance still accepts connections")
	})
	release()
	must(t, <-result)
	in.awaitSuccess(t)
}
