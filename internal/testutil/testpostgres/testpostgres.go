//go:build linux

// Package testpostgres runs a real PostgreSQL server for a test. It imports no driver, so that the main module needs
// none.
package testpostgres

import (
	"bytes"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strconv"
	"syscall"
	"testing"
	"time"
)

// timeout bounds a start or a shutdown, which usually takes a fraction of a second.
const timeout = time.Minute

// A Server is a PostgreSQL server of one test. It listens only on a Unix socket in a private directory, so it needs
// neither a free port nor passwords.
type Server struct {
	t     testing.TB
	bin   string              // the directory of the programs
	dir   string              // holds the data and the socket
	owner *syscall.Credential // nil for the test's own user
	log   bytes.Buffer        // may be read only while the server is stopped
	cmd   *exec.Cmd           // nil while the server is stopped
}

// Start runs a server with an empty database until the test finishes. If PostgreSQL is not installed, Start skips the
// test, or fails it if $CI is set.
func Start(t testing.TB) *Server {
	t.Helper()
	s := &Server{t: t, bin: findPrograms(t), owner: unprivileged(t)}
	var err error
	s.dir, err = os.MkdirTemp("", "postgres") // another user cannot enter t.TempDir
	must(t, err)
	t.Cleanup(func() { must(t, os.RemoveAll(s.dir)) })
	if s.owner != nil {
		must(t, os.Chown(s.dir, int(s.owner.Uid), int(s.owner.Gid)))
	}
	out, err := s.command("initdb", "--pgdata=data", "--username=postgres", "--auth=trust", "--encoding=UTF8",
		"--no-locale", "--no-sync").CombinedOutput()
	if err != nil {
		t.Fatalf("initdb: %v\n%s", err, out)
	}
	t.Cleanup(func() {
		s.stop()
		if t.Failed() {
			t.Logf("output of PostgreSQL:\n%s", &s.log)
		}
	})
	s.start()
	return s
}

// URL returns the connection string of the superuser.
func (s *Server) URL() string { return "postgres://postgres@/postgres?port=5432&host=" + s.dir }

// Socket returns the path of the server's socket.
func (s *Server) Socket() string { return filepath.Join(s.dir, ".s.PGSQL.5432") }

// Restart shuts the server down, which ends all connections, and returns when it accepts new ones.
func (s *Server) Restart() {
	s.t.Helper()
	s.stop()
	s.start()
}

func (s *Server) start() {
	s.t.Helper()
	cmd := s.command("postgres", "-D", "data", "-h", "", "-k", s.dir, "-p", "5432", "-c", "fsync=off")
	cmd.Stderr = &s.log
	cmd.WaitDelay = timeout
	must(s.t, cmd.Start())
	s.cmd = cmd
	deadline := time.Now().Add(timeout)
	for {
		out, err := s.command("pg_isready", "--dbname="+s.URL()).CombinedOutput()
		if err == nil {
			return
		}
		if time.Now().After(deadline) {
			s.t.Fatalf("pg_isready: %v\n%s", err, out)
		}
		time.Sleep(20 * time.Millisecond)
	}
}

func (s *Server) stop() {
	s.t.Helper()
	cmd := s.cmd
	if cmd == nil {
		return
	}
	s.cmd = nil
	kill := time.AfterFunc(timeout, func() { _ = cmd.Process.Kill() }) // Wait reports it
	defer kill.Stop()
	must(s.t, cmd.Process.Signal(syscall.SIGINT)) // unlike a kill, this frees the shared memory
	if err := cmd.Wait(); err != nil {
		s.t.Errorf("stopping PostgreSQL: %v", err)
	}
}

func (s *Server) command(name string, args ...string) *exec.Cmd {
	cmd := exec.Command(filepath.Join(s.bin, name), args...)
	cmd.Dir = s.dir
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: s.owner, Pdeathsig: syscall.SIGKILL}
	return cmd
}

// findPrograms returns the directory of the server's programs, which Debian keeps out of PATH.
func findPrograms(t testing.TB) string {
	found, _ := filepath.Glob("/usr/lib/postgresql/*/bin/initdb") // the pattern is valid
	if len(found) > 0 {
		return filepath.Dir(found[0])
	}
	initdb, err := exec.LookPath("initdb")
	if err != nil && os.Getenv("CI") != "" {
		t.Fatal(err)
	}
	if err != nil {
		t.Skip("there is no PostgreSQL: install Debian's package postgresql")
	}
	return filepath.Dir(initdb)
}

// unprivileged returns the user nobody if the test runs as root, which PostgreSQL refuses, and otherwise nil.
func unprivileged(t testing.TB) *syscall.Credential {
	if os.Geteuid() != 0 {
		return nil
	}
	nobody, err := user.Lookup("nobody")
	must(t, err)
	uid, err := strconv.ParseUint(nobody.Uid, 10, 32)
	must(t, err)
	gid, err := strconv.ParseUint(nobody.Gid, 10, 32)
	must(t, err)
	return &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
