//go:build linux

package test

import (
	"crypto/rand"
	"database/sql"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strconv"
	"syscall"
	"testing"

	_ "github.com/jackc/pgx/v5/stdlib"

	"github.com/inelpandzic/imdgo/imdgotest"
)

// postgres is a PostgreSQL server of the test's own.
type postgres struct {
	url string
	db  *sql.DB
}

// startPostgres runs a server on the loopback interface, with its data in a temporary directory.
func startPostgres(t *testing.T) postgres {
	bin := findPostgres(t)
	dir, err := os.MkdirTemp("", "postgres") // another user cannot enter t.TempDir
	must(t, err)
	t.Cleanup(func() { must(t, os.RemoveAll(dir)) })
	password := rand.Text()
	must(t, os.WriteFile(filepath.Join(dir, "password"), []byte(password), 0o644))
	owner := unprivileged(t)
	if owner != nil {
		must(t, os.Chown(dir, int(owner.Uid), int(owner.Gid)))
	}
	command := func(name string, args ...string) *exec.Cmd {
		cmd := exec.Command(filepath.Join(bin, name), args...)
		cmd.Dir = dir
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: owner}
		return cmd
	}
	start(t, command("initdb", "--pgdata=data", "--username=catalog", "--pwfile=password", "--auth=scram-sha-256",
		"--encoding=UTF8", "--no-locale", "--no-sync")).awaitSuccess(t)

	port := freePorts(t, 1)
	server := start(t, command("postgres", "-D", "data", "-h", "127.0.0.1", "-p", strconv.Itoa(port), "-k", dir,
		"-c", "fsync=off"))
	t.Cleanup(func() {
		must(t, server.Process.Signal(syscall.SIGINT)) // unlike a kill, this frees the shared memory
		server.awaitSuccess(t)
	})
	url := fmt.Sprintf("postgres://catalog:%s@%s/postgres?sslmode=disable", password, loopback(port))
	db, err := sql.Open("pgx", url)
	must(t, err)
	t.Cleanup(func() { db.Close() })
	imdgotest.Eventually(t, waitTimeout, db.Ping)
	return postgres{url, db}
}

// findPostgres returns the directory of the server's programs, which Debian keeps out of PATH.
func findPostgres(t *testing.T) string {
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
func unprivileged(t *testing.T) *syscall.Credential {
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

// holdUpdate locks the row of a product, calls send in a goroutine, and waits until the statement that it causes is
// blocked. The statement commits once release is called, even if its client can no longer run.
func (p postgres) holdUpdate(t *testing.T, id string, send func()) (release func()) {
	tx, err := p.db.BeginTx(t.Context(), nil)
	must(t, err)
	var holder int
	must(t, tx.QueryRow(`SELECT pg_backend_pid() FROM products WHERE id = $1 FOR UPDATE`, id).Scan(&holder))
	go send()
	imdgotest.Eventually(t, waitTimeout, func() error {
		const blocked = `SELECT pid FROM pg_stat_activity WHERE $1 = ANY(pg_blocking_pids(pid))`
		return p.db.QueryRow(blocked, holder).Scan(new(int))
	})
	return func() { must(t, tx.Rollback()) }
}

// awaitRevision waits until a revision of a product is committed.
func (p postgres) awaitRevision(t *testing.T, id string, revision int64) {
	imdgotest.Eventually(t, waitTimeout, func() error {
		var got int64
		err := p.db.QueryRow(`SELECT revision FROM products WHERE id = $1`, id).Scan(&got)
		if err == nil && got != revision {
			return errors.New("the update is not committed")
		}
		return err
	})
}
