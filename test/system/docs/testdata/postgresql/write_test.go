package postgresql

import (
	"context"
	"errors"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/testutil/testpostgres"
)

// These tests run Profiles.Save against a commit that is slow, or that reports an error.

// profileSchema makes each commit wait for an advisory lock. Like the wait for a disk, that cannot be canceled.
const profileSchema = `
	CREATE TABLE profiles AS SELECT 'old' AS name;
	CREATE FUNCTION slow_commit() RETURNS trigger LANGUAGE plpgsql AS $$
	BEGIN
		LOOP
			BEGIN
				PERFORM pg_advisory_xact_lock(1);
				RETURN NULL;
			EXCEPTION WHEN query_canceled THEN
			END;
		END LOOP;
	END $$;
	CREATE CONSTRAINT TRIGGER slow_commit AFTER UPDATE ON profiles INITIALLY DEFERRED
		FOR EACH ROW EXECUTE FUNCTION slow_commit()`

// A profileTable is a Database with one row.
type profileTable struct {
	*service
	pool     *pgxpool.Pool
	profiles *Profiles
	saving   chan context.Context // receives the context of each Save
	saveErr  error                // Save returns it after the commit
}

func startProfiles(t *testing.T) *profileTable {
	db := &profileTable{service: &service{T: t, database: testpostgres.Start(t)}, saving: make(chan context.Context, 1)}
	db.exec(profileSchema)
	var err error
	db.pool, err = pgxpool.New(t.Context(), db.database.URL())
	db.must(err)
	t.Cleanup(db.pool.Close)
	db.profiles, err = NewProfiles(imdgotest.NewCluster(t, 1).Leader().Cache, db)
	db.must(err)
	db.wantServed("old")
	return db
}

func (db *profileTable) Load(ctx context.Context, _ string) (*Profile, error) {
	p := new(Profile)
	return p, db.pool.QueryRow(ctx, `SELECT name FROM profiles`).Scan(&p.Name)
}

func (db *profileTable) Save(ctx context.Context, _ string, p Profile) error {
	db.saving <- ctx
	_, err := db.pool.Exec(ctx, `UPDATE profiles SET name = $1`, p.Name)
	return errors.Join(err, db.saveErr)
}

func (db *profileTable) wantServed(name string) {
	db.Helper()
	p, err := db.profiles.Get(db.Context(), "ada")
	db.must(err)
	if p.Name != name {
		db.Errorf("the cache serves the name %q, want %q", p.Name, name)
	}
}

// awaitRow waits until a query returns a row.
func (db *profileTable) awaitRow(query string) {
	db.Helper()
	imdgotest.Eventually(db, waitTimeout, func() error { return db.pool.QueryRow(db.Context(), query).Scan() })
}

func TestRequestThatIsCanceledDuringItsCommitLeavesNoStaleValue(t *testing.T) {
	t.Parallel()
	db := startProfiles(t)
	lock, err := db.pool.Begin(t.Context())
	db.must(err)
	defer lock.Rollback(t.Context())
	_, err = lock.Exec(t.Context(), `SELECT pg_advisory_xact_lock(1)`)
	db.must(err)

	request, cancel := context.WithCancel(t.Context())
	saved := make(chan struct{})
	go func() {
		defer close(saved)
		t.Log("Save returned", db.profiles.Save(request, "ada", Profile{"new"}))
	}()
	db.awaitRow(`SELECT FROM pg_locks WHERE NOT granted`)
	cancel()
	write := <-db.saving
	if write.Err() != nil {
		<-saved // any invalidation precedes the commit
	}
	db.wantServed("old")

	db.must(lock.Rollback(t.Context()))
	<-saved
	db.awaitRow(`SELECT FROM profiles WHERE name = 'new'`)
	db.wantServed("new")
}

func TestErrorAfterTheCommitLeavesNoStaleValue(t *testing.T) {
	t.Parallel()
	db := startProfiles(t)
	db.saveErr = errors.New("connection reset")
	if err := db.profiles.Save(t.Context(), "ada", Profile{"new"}); !errors.Is(err, db.saveErr) {
		t.Errorf("Save returned %v, want the error of the database", err)
	}
	db.wantServed("new")
}
