package sessionstore

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
)

const maxBytes = 100_000

// stores holds the stores of two instances, which are the same in a one-node cluster.
type stores struct {
	*testing.T
	writer, reader *Store
}

func open(t *testing.T, node *imdgotest.Node) *Store {
	store, err := New(node.Cache, maxBytes)
	if err != nil {
		t.Fatal(err)
	}
	return store
}

// forEachTopology runs a test on one node, and on three. With three, the reader's link to the leader is
// slow, so its replica is stale whenever a write commits.
func forEachTopology(t *testing.T, test func(s stores)) {
	t.Run("one node", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			store := open(t, imdgotest.NewCluster(t, 1).Leader())
			test(stores{t, store, store})
		})
	})
	t.Run("three nodes", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			c := imdgotest.NewCluster(t, 3)
			followers := c.Followers()
			c.Delay(c.Leader().Name, followers[1].Name, 5*time.Millisecond)
			test(stores{t, open(t, followers[0]), open(t, followers[1])})
		})
	})
}

func (s stores) commit(token, data string, ttl time.Duration) {
	s.Helper()
	if err := s.writer.Commit(token, []byte(data), time.Now().Add(ttl)); err != nil {
		s.Fatal(err)
	}
}

// want checks a session's data. "" means that the session must not exist.
func (s stores) want(token, want string) {
	s.Helper()
	data, found, err := s.reader.Find(token)
	if err != nil || string(data) != want || found != (want != "") {
		s.Errorf("got %q, %v, %v, want %q", data, found, err, want)
	}
}

// scs exports no tests for stores, and the tests of its own stores inspect their fields. The following
// tests, up to TestAll, cover the same cases.

func TestFindMissing(t *testing.T) {
	forEachTopology(t, func(s stores) { s.want("missing_session_token", "") })
}

func TestCommitNewAndFind(t *testing.T) {
	forEachTopology(t, func(s stores) {
		s.commit("session_token", "encoded_data", time.Minute)
		s.want("session_token", "encoded_data")
	})
}

func TestCommitUpdated(t *testing.T) {
	forEachTopology(t, func(s stores) {
		s.commit("session_token", "encoded_data", time.Minute)
		s.commit("session_token", "new_encoded_data", time.Minute)
		s.want("session_token", "new_encoded_data")
	})
}

func TestExpiryAndCleanup(t *testing.T) {
	forEachTopology(t, func(s stores) {
		s.commit("session_token", "encoded_data", 100*time.Millisecond)
		s.want("session_token", "encoded_data")
		time.Sleep(101 * time.Millisecond)
		s.want("session_token", "")
		time.Sleep(2 * time.Second)
		if n := s.reader.sessions.Len(); n != 0 {
			s.Errorf("%d sessions are still in memory", n)
		}
	})
}

func TestDelete(t *testing.T) {
	forEachTopology(t, func(s stores) {
		s.commit("session_token", "encoded_data", time.Minute)
		s.want("session_token", "encoded_data")
		for range 2 {
			if err := s.writer.Delete("session_token"); err != nil {
				s.Fatal(err)
			}
			s.want("session_token", "")
		}
	})
}

func TestAll(t *testing.T) {
	forEachTopology(t, func(s stores) {
		want := map[string][]byte{}
		for _, token := range []string{"a", "b", "c"} {
			if all, err := s.reader.AllCtx(s.Context()); err != nil || !reflect.DeepEqual(all, want) {
				s.Errorf("got %q, %v, want %q", all, err, want)
			}
			s.commit(token, "data of "+token, time.Minute)
			want[token] = []byte("data of " + token)
		}
	})
}

func TestAnExpiryThatHasPassedRemovesTheSession(t *testing.T) {
	forEachTopology(t, func(s stores) {
		for _, ttl := range []time.Duration{0, -time.Second} {
			s.commit("token", "data", time.Minute)
			s.commit("token", "data", ttl)
			s.want("token", "")
		}
	})
}

func TestAMalformedTokenIsNoError(t *testing.T) {
	forEachTopology(t, func(s stores) {
		for _, token := range []string{"", "\xff\x00", strings.Repeat("x", 1<<20)} {
			s.want(token, "")
		}
	})
}

func TestAFloodOfSessionsLogsNoUserOut(t *testing.T) {
	forEachTopology(t, func(s stores) {
		s.commit("ada", "data", time.Hour)
		var err error
		for i := 0; i < 200 && err == nil; i++ {
			err = s.writer.Commit(fmt.Sprint(i), make([]byte, maxBytes/100), time.Now().Add(time.Hour))
		}
		if !errors.Is(err, imdgo.ErrFull) {
			s.Errorf("got %v, want ErrFull", err)
		}
		s.want("ada", "data")
	})
}

func TestIsolatedInstanceAcceptsNoSessionAfterALogout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		follower := c.Followers()[0]
		s := stores{t, open(t, c.Leader()), open(t, follower)}
		s.commit("token", "data", time.Hour)
		s.want("token", "data")
		c.Isolate(follower.Name)
		time.Sleep(time.Millisecond) // in virtual time, its last contact may be at this very instant
		if err := s.writer.Delete("token"); err != nil {
			t.Fatal(err)
		}
		if _, found, err := s.reader.Find("token"); found || err == nil {
			t.Errorf("Find on an isolated node: found = %v, error %v; want an error", found, err)
		}
	})
}

func TestCanceledRequestLogsOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store, err := New(imdgotest.NewCluster(t, 1).Node("n1").Cache, 1<<20)
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		commitErr := store.CommitCtx(ctx, "token", []byte("ada"), time.Now().Add(time.Hour))
		deleteErr := store.DeleteCtx(ctx, "token")
		_, found, findErr := store.FindCtx(ctx, "token")
		if err := errors.Join(commitErr, deleteErr, findErr); found || err != nil {
			t.Errorf("found = %v, error %v, want no session", found, err)
		}
	})
}
