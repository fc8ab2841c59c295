// Package imdgo is an in-memory cache for Go services that run several instances. Every instance
// reads from its own memory. Writes are replicated to all instances with Raft. The cache lives
// inside the application: there is no server to run.
//
//	cache, err := imdgo.New(
//		imdgo.WithMembers("192.168.10.1", "192.168.10.2", "192.168.10.3"),
//		imdgo.WithSecret(os.Getenv("CACHE_SECRET")))
//	if err != nil {
//		return err
//	}
//	defer cache.Close()
//
//	sessions, err := imdgo.OpenMap[string, Session](cache, "sessions", imdgo.TTL(30*time.Minute))
//	if err != nil {
//		return err
//	}
//	err = sessions.Set(ctx, "s-1", Session{User: "Ada"})
//	s, ok := sessions.Get("s-1")
//
// Run the same code on all three machines. Each node finds its own address in the list, and the
// nodes form one cluster over port 6701. Without members, the cache is a single node that is ready
// at once.
//
// # Maps
//
// A [Cache] holds any number of maps. The methods Get, Set, Delete and Count of [Cache] use the
// default map. Its keys are strings, and its values can have any type. [OpenMap] opens a typed
// [Map]. A typed map can also load missing values ([Map.GetOrLoad]), change a value in one step
// ([Map.Update], [Map.Increment]), and tell a program of changes ([Map.Watch]).
//
// A [Map] is replicated: every node holds all of its entries. [OpenPartitionedMap] opens a
// [PartitionedMap] map, whose keys are divided into partitions. Each node holds only some partitions,
// so the capacity grows with the nodes. A read can then take a round trip.
//
// # Guarantees
//
// Each process with a cache is a node, or member, of the cluster. Some nodes are voters, by default
// at most five. A write succeeds when a majority of the voters has stored it, and is never applied
// twice. While the network is not divided, crashes and restarts do not split the cluster. The
// cluster recovers by itself when the failed nodes are back. If most voters crash together, it
// begins empty, unless they use [WithDataDir]. See [docs/guarantees.md] for the details.
//
// # Contexts
//
// A method with a context may talk to other nodes. If the context has no deadline, the limit of
// [WithTimeout] applies. A method without a context only reads this node's memory, and never waits.
// [Cache.Set], [Cache.Delete] and [Cache.Close] are the exceptions: they have no context, and can
// wait and fail. [Map.Watch] has no time limit of its own, and talks to no other node.
//
// # Time to live
//
// Every entry can have a TTL. The leader measures the time for all nodes, and sends the time with
// the writes. So all nodes agree on every deadline. Entries expire on time even if a machine's
// clock is wrong or the leader changes.
//
// Get can return an entry for up to 50 ms after its deadline. The network delay from the leader
// comes on top. About a second after the deadline, the entry has left the memory of all nodes.
//
// A node that joins or restarts does not know the cluster's time at first. Until it knows the time,
// Get does not find entries that have a TTL. [Cache.WaitReady] waits until the node knows the time.
//
// # Memory
//
// Set encodes the value before it returns, and keeps no reference to the caller's memory. The first
// Get on a node decodes the value. Later calls on that node return the same decoded value, so
// callers must not modify it. If the value itself is a []byte, each caller gets a copy. A node
// keeps decoded values only as far as its memory budget allows, and decodes the others again.
//
// The cache has a memory budget, see [WithMemoryPercent]. If the budget is used up, the cache
// evicts entries.
//
// # Operation
//
// [Cache.Cluster] lets an operator inspect and manage the cluster: members, problems, events,
// metrics, and the options of maps. Package admin serves it over HTTP, with a console.
//
// [docs/guarantees.md]: https://github.com/inelpandzic/imdgo/blob/main/docs/guarantees.md
package imdgo
