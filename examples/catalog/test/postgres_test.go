//go:build linux

package test

import (
	"database/sql"
	"errors"
	"testing"

	_ "github.com/jackc/pgx/v5/stdlib"

	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/testutil/testpostgres"
)

// postgres is a PostgreSQL server of the test's own.
type postgres struct {
	url string
	db  *sql.DB
}

func startPostgres(t *testing.T) postgres {
	url := testpostgres.Start(t).URL()
	db, err := sql.Open("pgx", url)
	must(t, err)
	t.Cleanup(func() { db.Close() })
	return postgres{url, db}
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
