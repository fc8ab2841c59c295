package integration

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/manage"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// callsNeedingLeader returns the writes and consistent reads of m.
func callsNeedingLeader(m mapOf[int], key string) map[string]func() error {
	read := func(o imdgo.ReadOption) func() error {
		return func() error { _, err := m.GetEntry(ctx, key, o); return err }
	}
	keep := func(int, bool) (int, error) { return 0, errors.New("no change") }
	calls := map[string]func() error{
		"Linearizable":    read(imdgo.Linearizable),
		"MaxStaleness":    read(imdgo.MaxStaleness(0)),
		"Update":          func() error { _, err := m.Update(ctx, key, plusOne); return err },
		"a second Update": func() error { _, err := m.Update(ctx, key, plusOne); return err },
		"a failed Update": func() error { _, err := m.Update(ctx, key+"!", keep); return err },
		"Increment":       func() error { _, err := m.Increment(ctx, key, 1); return err },
		"Set":             func() error { return m.Set(ctx, key, 1) },
		"SetIfAbsent":     func() error { _, _, err := m.SetIfAbsent(ctx, key, 1); return err },
		"SetMany":         func() error { return m.SetMany(ctx, map[string]int{key: 1, key + "!": 1}) },
		"Delete":          func() error { return m.Delete(ctx, key) },
		"Expire":          func() error { _, err := m.Expire(ctx, key, time.Hour); return err },
		"Clear":           func() error { return m.Clear(ctx) },
	}
	if m, isReplicated := m.(*imdgo.Map[string, int]); isReplicated {
		calls["Snapshot"] = func() error {
			for _, err := range m.Snapshot(ctx, imdgo.Linearizable) {
				return err
			}
			return nil
		}
	}
	return calls
}

func waitQuorumLost(t *testing.T, c *imdgo.Cache) {
	t.Helper()
	eventually(t, "the quorum is lost", func() bool { return !c.Stats().QuorumLost.IsZero() })
}

func TestCallsFailFastWithoutAQuorum(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	for _, variant := range []string{"leader", "follower", "follower with a data directory"} {
		forEachKind(t, variant, func(t *testing.T, s *fixture) {
			if variant == "follower with a data directory" {
				testtier.Standard(t)
				s.start(t, imdgotest.WithDataDirs(t.TempDir()))
			} else {
				s.start(t)
			}
			n := s.Followers()[0]
			if variant == "leader" {
				n = s.Leader()
			}
			m := openOn[int](t, s, n.Name)
			ok(t, m.Set(ctx, "k", 1))
			s.name = "undeclared"
			unused := openOn[int](t, s, n.Name, imdgo.TTL(time.Hour))
			time.Sleep(time.Second)
			s.Isolate(n.Name)

			// run makes all calls, and checks that they return at the moment when the quorum is declared
			// lost.
			run := func(maySend bool) {
				var calling sync.WaitGroup
				start := time.Now()
				for i, m := range []mapOf[int]{m, m, m, m, m, m, unused} { // keys of several partitions
					for name, call := range callsNeedingLeader(m, fmt.Sprint(i)) {
						calling.Go(func() {
							err := call()
							lost := n.Cache.Stats().QuorumLost
							if late := min(time.Since(lost), time.Since(start)); lost.IsZero() || late > 0 {
								t.Errorf("%s returned %v after %v; the quorum was lost at %v", name, err,
									time.Since(start), lost)
							}
							want := imdgo.ErrNoLeader
							if name == "MaxStaleness" {
								want = imdgo.ErrStale
							} else if maySend && errors.Is(err, imdgo.ErrUnknownOutcome) {
								want = imdgo.ErrUnknownOutcome
							}
							if !errors.Is(err, want) || errors.Is(err, imdgo.ErrTimeout) ||
								errors.Is(err, context.Canceled) {
								t.Errorf("%s returned %v, want %v", name, err, want)
							}
						})
					}
				}
				calling.Wait()
			}
			time.Sleep(time.Millisecond)
			run(true)
			run(false)

			s.Heal()
			ok(t, n.Cache.WaitReady(ctx))
			ok(t, m.Set(ctx, "k", 2))
			ok(t, unused.Set(ctx, "k", 2))
		})
	}
}

// Calls that wait for the partitions to be created also fail when the quorum is lost.
func TestOtherWaitsFailWhenQuorumIsLost(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		n := c.Followers()[0]
		c.Isolate(n.Name)
		defer c.Heal()
		var calling sync.WaitGroup
		for range 2 {
			calling.Go(func() { wantErr(t, openPartitioned[int](t, n.Cache, "p").Set(ctx, "k", 1), imdgo.ErrNoLeader) })
		}
		calling.Wait()
		if late := time.Since(n.Cache.Stats().QuorumLost); late != 0 {
			t.Errorf("the calls returned %v after the quorum was lost", late)
		}
	})
}

// Two of four nodes are left. Their replicas still serve reads.
func TestPartitionReadsFailFastOnlyWithoutAReplica(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 4, imdgotest.WithCacheOptions(imdgo.WithReplicationFactor(1)))
		m := openPartitioned[int](t, c.Node("n1").Cache, "m")
		const keys = 100
		for i := range keys {
			ok(t, m.Set(ctx, fmt.Sprint(i), i))
		}
		c.WaitReady()
		time.Sleep(2 * time.Second)
		reachable := 0
		for _, p := range c.Node("n1").Cache.Cluster().Partitions() {
			if p.Leader == c.Node("n1").Cache.Stats().NodeID || p.Leader == c.Node("n2").Cache.Stats().NodeID {
				reachable += p.Entries
			}
		}
		c.Partition([]string{"n1", "n2"}, []string{"n3", "n4"})
		defer c.Heal()
		waitQuorumLost(t, c.Node("n1").Cache)
		start, found := time.Now(), 0
		for i := range keys {
			if _, err := m.Get(ctx, fmt.Sprint(i)); err == nil {
				found++
			} else {
				wantErr(t, err, imdgo.ErrNoLeader)
			}
		}
		_, err := m.Len(ctx)
		wantErr(t, err, imdgo.ErrNoLeader)
		if took := time.Since(start); found != reachable || took != 0 {
			t.Errorf("found %d entries in %v, want %d immediately", found, took, reachable)
		}
	})
}

func TestOperatorCallsWaitForQuorum(t *testing.T) {
	t.Parallel()
	forEachKind(t, "isolated", func(t *testing.T, s *fixture) {
		s.start(t)
		n := s.Followers()[0]
		ok(t, openOn[string](t, s, n.Name).Set(ctx, "k", "v"))
		m, err := manage.Of(n.Cache).Map(s.name)
		ok(t, err)
		s.Isolate(n.Name)
		defer s.Heal()
		waitQuorumLost(t, n.Cache)
		limited, cancel := context.WithTimeout(ctx, 2*time.Second)
		defer cancel()
		var calling sync.WaitGroup
		for name, call := range map[string]func() error{
			"WaitReady": func() error { return n.Cache.WaitReady(limited) },
			"Drop":      func() error { return n.Cache.Cluster().Drop(limited, "other") },
			"Verify":    func() error { _, err := n.Cache.Cluster().Verify(limited); return err },
			"Read":      func() error { _, err := m.Read(limited, "k", true); return err },
			"Delete":    func() error { return m.Delete(limited, "k") },
		} {
			calling.Go(func() {
				if err := call(); limited.Err() == nil {
					t.Errorf("%s returned %v before its deadline", name, err)
				}
			})
		}
		calling.Wait()
	})
}

// After a full restart, the first node knows that there is no quorum, but it has never had a leader.
func TestWritesWaitForTheFirstLeader(t *testing.T) {
	t.Parallel()
	testtier.Standard(t)
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 2, imdgotest.WithDataDirs(t.TempDir()))
		c.Kill("n1")
		c.Kill("n2")
		first := c.Start("n1").Cache
		waitQuorumLost(t, first)
		var writing sync.WaitGroup
		writing.Go(func() { ok(t, first.Set("k", "v")) })
		time.Sleep(time.Second)
		c.Start("n2")
		writing.Wait()
	})
}

// Writes on the survivor block for 2.5 to 7 s, and then fail immediately. The cluster recovers when the others restart.
func TestSurvivorOfALostQuorum(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	for name, test := range map[string]struct {
		nodes                  int
		leads, silent, durable bool
		inElection             bool // the second node dies during the election that the leader's death causes
		want                   any  // the entry after the recovery
	}{
		"the leader of three":     {nodes: 3, leads: true},
		"a follower of three":     {nodes: 3},
		"during an election":      {nodes: 3, inElection: true},
		"two machines are lost":   {nodes: 3, silent: true},
		"three, with directories": {nodes: 3, durable: true, want: "v"},
		"one of two":              {nodes: 2, want: "v"},
	} {
		t.Run(name, func(t *testing.T) {
			var opts []imdgotest.Option
			if test.durable {
				opts = append(opts, imdgotest.WithDataDirs(t.TempDir()))
			}
			synctest.Test(t, func(t *testing.T) {
				c := imdgotest.NewCluster(t, test.nodes, opts...)
				others := c.Followers()
				survivor := c.Leader()
				if !test.leads {
					survivor, others[0] = others[0], survivor
				}
				ok(t, survivor.Cache.Set("k", "v"))
				if test.silent {
					c.Isolate(survivor.Name)
				}
				if test.inElection {
					slowLinks(c, 5*time.Millisecond)
				}
				start := time.Now()
				for _, n := range others {
					c.Kill(n.Name)
					for test.inElection && survivor.Cache.Stats().Leader != "" && time.Since(start) < time.Second {
						time.Sleep(time.Millisecond)
					}
				}

				// The wait of 2.5 s starts when the node forgets its leader. Only an election makes that immediate.
				least := 3 * time.Second
				mayStartElection := test.nodes == 3 && !test.leads && !test.silent
				if mayStartElection {
					least = 2500 * time.Millisecond
				}
				err := survivor.Cache.Set("first", "v")
				if took := time.Since(start); err == nil || took < least || took > 7*time.Second {
					t.Errorf("the first write returned %v after %v, want an error after %v to 7s", err, took, least)
				}
				wantFasterThan(t, 0, func() { wantErr(t, survivor.Cache.Set("second", "v"), imdgo.ErrNoLeader) })
				wantGet(t, "k", "v", survivor)

				c.Heal()
				for _, n := range others {
					c.Start(n.Name)
				}
				c.WaitReady()
				wantGet(t, "k", test.want, c.Nodes()...)
			})
		})
	}
}
