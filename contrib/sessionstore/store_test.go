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
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

const maxBytes = 100_000

// stores holds the stores of two instances, which are the same in a one-node cluster.
type stores struct {
	*testing.T
	writer, reader *Store
}

// runCluster runs a test with a cluster of n instances, in virtual time.
func runCluster(t *testing.T, n int, test func(t *testing.T, c *imdgotest.Cluster)) {
	testtier.Standard(t)
	synctest.Test(t, func(t *testing.T) { test(t, imdgotest.NewCluster(t, n)) })
}

func open(t *testing.T, cache *imdgo.Cache, opts ...imdgo.MapOption) *Store {
	t.Helper()
	store, err := New(cache, "sessions", append(opts, imdgo.MaxBytes(maxBytes))...)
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
			store := open(t, imdgotest.NewCluster(t, 1).Leader().Cache)
			test(stores{t, store, store})
		})
	})
	t.Run("three nodes", func(t *testing.T) {
		runCluster(t, 3, func(t *testing.T, c *imdgotest.Cluster) {
			followers := c.Followers()
			c.Delay(c.Leader().Name, followers[1].Name, 5*time.Millisecond)
			test(stores{t, open(t, followers[0].Cache), open(t, followers[1].Cache)})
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

func TestCanceledRequestLogsOut(t *testing.T) {
	forEachTopology(t, func(s stores) {
		ctx, cancel := context.WithCancel(s.Context())
		cancel()
		commitErr := s.writer.CommitCtx(ctx, "token", []byte("ada"), time.Now().Add(time.Hour))
		deleteErr := s.writer.DeleteCtx(ctx, "token")
		_, found, findErr := s.reader.FindCtx(ctx, "token")
		if err := errors.Join(commitErr, deleteErr, findErr); found || err != nil {
			s.Errorf("found = %v, error %v, want no session", found, err)
		}
	})
}

func TestStoresWithDifferentNamesShareNoSession(t *testing.T) {
	runCluster(t, 1, func(t *testing.T, c *imdgotest.Cluster) {
		admins, err := New(c.Leader().Cache, "admins")
		if err != nil {
			t.Fatal(err)
		}
		s := stores{t, open(t, c.Leader().Cache), admins}
		s.commit("token", "data", time.Hour)
		s.want("token", "")
	})
}

func TestANewSchemaVersionLogsUsersOut(t *testing.T) {
	runCluster(t, 1, func(t *testing.T, c *imdgotest.Cluster) {
		cache := c.Leader().Cache
		s := stores{t, open(t, cache), open(t, cache, imdgo.SchemaVersion(2))}
		s.commit("token", "data", time.Hour)
		s.want("token", "")
	})
}

func TestNewChecksItsOptions(t *testing.T) {
	runCluster(t, 1, func(t *testing.T, c *imdgotest.Cluster) {
		for _, opt := range []imdgo.MapOption{nil, imdgo.MaxIdle(time.Hour), imdgo.LRU} {
			if _, err := New(c.Leader().Cache, "sessions", opt); !errors.Is(err, imdgo.ErrInvalid) {
				t.Errorf("New with %T = %v, want ErrInvalid", opt, err)
			}
		}
	})
}

// forEachCrash runs a test in a cluster of n instances, after a crash of the leader, and after one of a follower. Ada
// has logged in on the victim, and s holds the store of a survivor.
func forEachCrash(t *testing.T, n int, test func(s stores)) {
	for _, role := range []string{"leader", "follower"} {
		t.Run(role+" crashes", func(t *testing.T) {
			runCluster(t, n, func(t *testing.T, c *imdgotest.Cluster) {
				victim, survivor := c.Leader(), c.Followers()[0]
				if role == "follower" {
					victim, survivor = survivor, victim
				}
				store := open(t, survivor.Cache)
				stores{t, open(t, victim.Cache), store}.commit("ada", "data", time.Hour)
				c.Kill(victim.Name)
				test(stores{t, store, store})

				s := stores{t, store, open(t, c.Start(victim.Name).Cache)}
				c.WaitReady()
				s.want("ada", "data")
				s.commit("ada", "new data", time.Hour)
				s.want("ada", "new data")
			})
		})
	}
}

func TestSurvivorOfTwoKeepsFindingSessions(t *testing.T) {
	forEachCrash(t, 2, func(s stores) {
		for range 120 {
			s.want("ada", "data")
			s.want("forged", "")
			time.Sleep(time.Second)
		}
		commitErr := s.writer.Commit("ada", []byte("lost"), time.Now().Add(time.Hour))
		deleteErr := s.writer.Delete("ada")
		if !errors.Is(commitErr, imdgo.ErrNoLeader) || !errors.Is(deleteErr, imdgo.ErrNoLeader) {
			s.Errorf("Commit = %v and Delete = %v, want ErrNoLeader", commitErr, deleteErr)
		}
		if all, err := s.reader.AllCtx(s.Context()); err != nil || string(all["ada"]) != "data" {
			s.Errorf("AllCtx = %q, %v", all, err)
		}
	})
}

func TestSessionsSurviveACrashOfOneOfThree(t *testing.T) {
	forEachCrash(t, 3, func(s stores) {
		for i := range 120 {
			s.want("ada", "data")
			s.commit("bob", fmt.Sprint(i), time.Hour)
			s.want("bob", fmt.Sprint(i))
			time.Sleep(time.Second)
		}
	})
}

// wantOutage checks that the reader can tell neither whether a session exists, nor which ones do.
func (s stores) wantOutage(token string) {
	s.Helper()
	if _, found, err := s.reader.Find(token); found || err == nil {
		s.Errorf("Find: found = %v, error %v; want an error", found, err)
	}
	if all, err := s.reader.AllCtx(s.Context()); err == nil {
		s.Errorf("AllCtx = %q, want an error", all)
	}
}

func TestIsolatedInstanceStopsAcceptingADeletedSession(t *testing.T) {
	runCluster(t, 3, func(t *testing.T, c *imdgotest.Cluster) {
		follower := c.Followers()[0]
		s := stores{t, open(t, c.Leader().Cache), open(t, follower.Cache)}
		s.commit("token", "data", time.Hour)
		s.want("token", "data")
		c.Isolate(follower.Name)
		bound := time.After(5*time.Second + time.Millisecond)
		if err := s.writer.Delete("token"); err != nil {
			t.Fatal(err)
		}
		<-bound
		s.wantOutage("token")

		c.Heal()
		c.WaitReady()
		s.want("token", "")
	})
}

func TestInstanceThatHasNotJoinedLogsNoUserOut(t *testing.T) {
	for _, n := range []int{2, 3} {
		t.Run(fmt.Sprint(n, " instances"), func(t *testing.T) {
			runCluster(t, n, func(t *testing.T, c *imdgotest.Cluster) {
				s := stores{T: t, writer: open(t, c.Leader().Cache)}
				s.commit("token", "data", time.Hour)
				follower := c.Followers()[0].Name
				c.Isolate(follower)
				s.reader = open(t, c.Restart(follower).Cache)
				s.wantOutage("token")

				c.Heal()
				c.WaitReady()
				s.want("token", "data")
			})
		})
	}
}

func TestACommandCanOnlyDeleteSessions(t *testing.T) {
	runCluster(t, 1, func(t *testing.T, c *imdgotest.Cluster) {
		cache, err := imdgo.New(imdgo.WithClientMode(), imdgo.WithMembers(c.Leader().Name),
			imdgo.WithNetwork(c.Net().Node("command")))
		if err != nil {
			t.Fatal(err)
		}
		defer cache.Close()
		command, instance := open(t, cache), open(t, c.Leader().Cache)
		s := stores{t, instance, instance}
		s.commit("token", "data", time.Hour)

		_, _, findErr := command.Find("token")
		_, allErr := command.AllCtx(t.Context())
		commitErr := command.Commit("token", []byte("new data"), time.Now().Add(time.Hour))
		for i, err := range []error{findErr, allErr, commitErr} {
			if !errors.Is(err, errors.ErrUnsupported) {
				t.Errorf("call %d returned %v, want ErrUnsupported", i, err)
			}
		}
		s.want("token", "data")

		if err := command.Delete("token"); err != nil {
			t.Fatal(err)
		}
		s.want("token", "")
	})
}
