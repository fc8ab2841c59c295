//go:build linux

package test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
)

// The trigger runs during COMMIT, and makes it slow.
const flagsSchema = `
	CREATE TABLE flags (id int PRIMARY KEY, is_set bool NOT NULL DEFAULT false);
	INSERT INTO flags (id) SELECT generate_series(0, 99);
	CREATE FUNCTION pause() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM pg_sleep(0.1); RETURN NULL; END $$;
	CREATE CONSTRAINT TRIGGER slow_commit AFTER UPDATE ON flags INITIALLY DEFERRED
		FOR EACH ROW EXECUTE FUNCTION pause()`

var errRollback = errors.New("rolled back")

// A flagService is three instances that cache the table flags. Each transaction sets another flag.
type flagService struct {
	t      *testing.T
	db     *sql.DB
	caches []*imdgo.Cache
	flags  []*imdgo.Map[int, bool]

	stale, uncommitted atomic.Int64 // the reads that were wrong
}

func startFlagService(t *testing.T) *flagService {
	s := &flagService{t: t, db: startPostgres(t).db}
	_, err := s.db.Exec(flagsSchema)
	must(t, err)
	for _, n := range imdgotest.NewCluster(t, 3).Nodes() {
		flags, err := imdgo.OpenMap[int, bool](n.Cache, "flags", imdgo.TTL(time.Hour))
		must(t, err)
		s.caches = append(s.caches, n.Cache)
		s.flags = append(s.flags, flags)
	}
	return s
}

type txKey struct{}

// load uses the transaction of ctx, if there is one.
func (s *flagService) load(ctx context.Context, id int) (isSet bool, err error) {
	query := s.db.QueryRowContext
	if tx, ok := ctx.Value(txKey{}).(*sql.Tx); ok {
		query = tx.QueryRowContext
	}
	err = query(ctx, `SELECT is_set FROM flags WHERE id = $1`, id).Scan(&isSet)
	return isSet, err
}

// countSet returns the number of instances on which the flag is set.
func (s *flagService) countSet(id int) (n int64) {
	for _, flags := range s.flags {
		isSet, err := flags.GetOrLoad(context.Background(), id, s.load)
		if err != nil {
			s.t.Error(err)
		}
		if isSet {
			n++
		}
	}
	return n
}

// keepReading reads the flag on all instances until stop is called.
func (s *flagService) keepReading(id int) (stop func()) {
	var reader sync.WaitGroup
	var isStopped atomic.Bool
	reader.Go(func() {
		for !isStopped.Load() {
			s.countSet(id)
			time.Sleep(5 * time.Millisecond)
		}
	})
	return func() {
		isStopped.Store(true)
		reader.Wait()
	}
}

// A flagWrite is a transaction whose repository invalidates, while an outer layer commits.
type flagWrite struct {
	id, instance int
	readsOwnRow  bool
	ending       string // commit, cancel, rollback or panic
}

func (s *flagService) transact(ctx context.Context, w flagWrite, cancelRequest func()) error {
	tx, err := s.db.BeginTx(ctx, nil)
	must(s.t, err)
	defer func() { _ = tx.Rollback() }() // fails after a commit
	_, err = tx.ExecContext(ctx, `UPDATE flags SET is_set = true WHERE id = $1`, w.id)
	must(s.t, err)
	flags := s.flags[w.instance]
	must(s.t, flags.Invalidate(ctx, w.id))
	if w.readsOwnRow {
		isSet, err := flags.GetOrLoad(context.WithValue(ctx, txKey{}, tx), w.id, s.load)
		if !isSet || err != nil {
			s.t.Errorf("%+v reads %v, %v, want its own row", w, isSet, err)
		}
	}
	s.uncommitted.Add(s.countSet(w.id))
	defer s.keepReading(w.id)()
	switch w.ending {
	case "rollback":
		return errRollback
	case "panic":
		panic(errRollback)
	case "cancel":
		cancelRequest()
	}
	return tx.Commit()
}

// write runs a transaction, and then compares all instances with the database.
func (s *flagService) write(w flagWrite, hasScope bool) {
	s.countSet(w.id)
	request, cancel := context.WithCancel(context.Background())
	defer cancel()
	transact := func(ctx context.Context) error { return s.transact(ctx, w, cancel) }
	err := func() (err error) {
		defer func() {
			if p := recover(); p != nil {
				err = p.(error)
			}
		}()
		if hasScope {
			return s.caches[w.instance].AroundCommit(request, transact)
		}
		return transact(request)
	}()
	isCommitted, loadErr := s.load(context.Background(), w.id)
	must(s.t, loadErr)
	mustCommit := w.ending == "commit" || (w.ending == "cancel" && hasScope)
	if isCommitted != mustCommit || isCommitted != (err == nil) {
		s.t.Errorf("%+v returned %v; it has committed: %v", w, err, isCommitted)
	}
	if isCommitted {
		s.stale.Add(int64(len(s.flags)) - s.countSet(w.id))
	} else {
		s.uncommitted.Add(s.countSet(w.id))
	}
}

func TestTransactionsNeedTheirScope(t *testing.T) {
	for _, hasScope := range []bool{true, false} {
		t.Run(fmt.Sprint("scope=", hasScope), func(t *testing.T) {
			s := startFlagService(t)
			id := 0
			for _, ending := range []string{"commit", "cancel", "rollback", "panic"} {
				for instance := range s.flags {
					for _, readsOwnRow := range []bool{false, true} {
						s.write(flagWrite{id, instance, readsOwnRow, ending}, hasScope)
						id++
					}
				}
			}
			stale, uncommitted := s.stale.Load(), s.uncommitted.Load()
			t.Logf("%d transactions, %d stale and %d uncommitted reads", id, stale, uncommitted)
			if (stale == 0) != hasScope || (uncommitted == 0) != hasScope {
				t.Error("want none of either with the scope, and some of both without")
			}
		})
	}
}

// The driver gives up on a COMMIT, which succeeds afterwards. The test takes the minute until the repeat.
func TestLateCommitIsFreshAfterTheRepeat(t *testing.T) {
	t.Parallel()
	s := startFlagService(t)
	tx, err := s.db.BeginTx(t.Context(), nil)
	must(t, err)
	err = s.caches[0].AroundCommit(t.Context(), func(ctx context.Context) error {
		_, err := tx.ExecContext(ctx, `UPDATE flags SET is_set = true WHERE id = 0`)
		return errors.Join(err, s.flags[0].Invalidate(ctx, 0), context.DeadlineExceeded)
	})
	if !errors.Is(err, context.DeadlineExceeded) {
		t.Fatal(err)
	}
	s.countSet(0)
	must(t, tx.Commit())
	if n := s.countSet(0); n == 3 {
		t.Fatal("no instance has cached the old row")
	}
	imdgotest.Eventually(t, 70*time.Second, func() error {
		if n := s.countSet(0); n != 3 {
			return fmt.Errorf("%d of 3 instances have the new row", n)
		}
		return nil
	})
}
