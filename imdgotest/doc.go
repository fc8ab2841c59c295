// Package imdgotest runs clusters of imdgo nodes inside a test. A test can cut a link, kill a
// node, or let an hour pass without waiting.
//
// Most tests need no cluster. imdgo.New without members returns a working cache of one node.
//
// # Clusters
//
// [NewCluster] starts a [Cluster] and stops it when the test ends. Run it in a bubble of
// testing/synctest: elections and timeouts then take no real time, and a busy machine does not
// make the test fail.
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
//				t.Errorf("session of %v", user)
//			}
//		})
//	}
//
// In a bubble, time passes only while all goroutines wait. A loop without a blocking call must
// sleep. A test over real TCP connections cannot run in a bubble, see [WithLoopback].
//
// # Network and clock without a Cluster
//
// A program that calls imdgo.New itself can use the same faults. Pass the view that a node has of
// a [Net] to imdgo.WithNetwork, and the view that it has of a [Clock] to imdgo.WithClock:
//
//	network, clock := imdgotest.NewNet(), imdgotest.NewClock()
//	defer network.Close()
//	cache, err := imdgo.New(
//		imdgo.WithMembers("n1", "n2", "n3"),
//		imdgo.WithBindAddr("n1"),
//		imdgo.WithNetwork(network.Node("n1")),
//		imdgo.WithClock(clock.Node("n1")))
package imdgotest
