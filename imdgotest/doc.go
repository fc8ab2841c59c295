// Package imdgotest runs imdgo clusters inside a test and injects faults into them. A test can
// partition the network, kill a node, or advance the clock by an hour without waiting.
//
// Most tests do not need this package: [imdgo.New] without members returns a fully functional
// single-node cache.
//
// # Clusters
//
// [NewCluster] starts a [Cluster] and stops it when the test finishes. Run it in a
// [testing/synctest] bubble, where elections and timeouts take no real time and a busy machine
// cannot make the test flaky:
//
//	func TestSessionSurvivesLeader(t *testing.T) {
//		synctest.Test(t, func(t *testing.T) {
//			c := imdgotest.NewCluster(t, 3) // nodes n1, n2 and n3
//			leader := c.Leader()
//			if err := leader.Cache.Set("session", "Ada", imdgo.TTL(time.Hour)); err != nil {
//				t.Fatal(err)
//			}
//			c.Kill(leader.Name)
//			if user, _ := c.Leader().Cache.Get("session"); user != "Ada" { // the new leader
//				t.Errorf("session = %v, want Ada", user)
//			}
//		})
//	}
//
// Time in a bubble advances only while every goroutine is blocked, so a polling loop must sleep.
// A sleep runs every heartbeat, which takes CPU time, so skip a long TTL with [Cluster.Advance].
// Real TCP connections do not work in a bubble; see [WithLoopback].
//
// # Fault injection without a Cluster
//
// Code that calls [imdgo.New] itself can inject the same faults with a [Net] and a [Clock]. Give
// each node its own view of both:
//
//	network, clock := imdgotest.NewNet(), imdgotest.NewClock()
//	defer network.Close()
//	cache, err := imdgo.New(
//		imdgo.WithMembers("n1", "n2", "n3"),
//		imdgo.WithBindAddr("n1"),
//		imdgo.WithNetwork(network.Node("n1")),
//		imdgo.WithClock(clock.Node("n1")))
package imdgotest
