// Package imdgo is an embedded, Raft-replicated cache for Go services that run several instances.
//
//	cache, err := imdgo.New(imdgo.WithMembers("app1", "app2", "app3"), imdgo.WithSecret(secret))
//	if err != nil {
//		return err
//	}
//	defer cache.Close()
//	sessions, err := imdgo.OpenMap[string, Session](cache, "sessions", imdgo.SchemaVersion(1), imdgo.WaitForAll())
//	if err != nil {
//		return err
//	}
//	err = sessions.Set(ctx, "s-1", Session{User: "Ada"}, imdgo.TTL(30*time.Minute))
//	s, ok := sessions.Get("s-1") // a local memory read, on any of the three machines
//
// Every instance reads from its own memory, and each write is replicated to all of them. There is no
// server to run. Start the same code on all three machines: each node finds its own address in the
// list, and they form a cluster on port 6701. Without members, the cache is a single node that is
// ready immediately.
//
// # Caching a database
//
// Read through the cache with [Map.GetOrLoad], and call [Map.Invalidate] after each commit:
//
//	products, err := imdgo.OpenMap[string, Product](cache, "products", imdgo.TTL(time.Hour))
//
//	p, err := products.GetOrLoad(ctx, id, db.Load) // one query for the whole cluster
//
//	if err := db.Save(ctx, id, p); err != nil {
//		return err
//	}
//	return products.Invalidate(ctx, id) // retried in the background until it is applied
//
// Neither call fails because the cluster is unavailable: without a leader, they work as in a local
// cache. Do not call Set after the commit, because two instances could update the database in one
// order and the cache in the other.
//
// In a healthy cluster, no instance serves the old value once Invalidate returns. If an invalidation
// is lost, because an instance crashes or is cut off, GetOrLoad reloads within a minute. So each exit
// without [Cache.Close] reloads the keys in use, and after a minute without a quorum, GetOrLoad needs
// the database. A process that is not a member is not covered until it joins, so keep a TTL.
//
// If your code has separate calls of get and set, as behind a cache interface, use an [Aside]. Do not
// fill with Set, which can store an old row after its invalidation.
//
// If a value is built from several rows, tag it with [TagsFunc]. [Cache.InvalidateTags] then removes
// everything that was built from a row.
//
// # Maps
//
// A [Cache] holds any number of maps. [OpenMap] opens a typed [Map], which is replicated to every
// node. Besides Get, Set and GetOrLoad, it can modify values atomically ([Map.Update],
// [Map.Increment]), and report changes ([Map.Watch]). The methods Get, Set, Delete and Count of Cache
// use an untyped default map.
//
// [OpenPartitionedMap] opens a [PartitionedMap], of which each node holds only a part. Its capacity
// grows with the cluster, but a read may take a network round trip.
//
// # Options
//
// A function named With… configures a cache, and is passed to [New]. A noun, such as [TTL] or
// [MaxEntries], configures a map or a single call.
//
// # Guarantees
//
// Each process with a cache is a node, or member, of the cluster. Up to five of them are voters by
// default, and a majority of the voters is a quorum. A write succeeds once a quorum has stored it,
// and is applied at most once; only invalidations may be repeated. While the nodes run, and can
// discover and reach each other, only one cluster accepts writes, and it recovers when failed nodes
// return. If a majority of the voters crashes at the same time, the cluster restarts empty, unless it
// uses [WithDataDir]. See the [guarantees] for details, including the causes of a split brain, and the
// case in which a survivor recovers with stale entries instead.
//
// # Contexts
//
// A method that takes a context may contact other nodes. If the context has no deadline,
// [WithTimeout] applies, though not to the duration of an iteration, such as [Map.Watch] or
// [Cluster.Events]. A method without a context only reads local memory, except for [Cache.Set],
// [Cache.Delete], [Cache.Close] and the methods of [Aside].
//
// A canceled context fails every write except an invalidation. Clients can cancel their requests, so pass
// [context.WithoutCancel] to a write that they must not skip, such as a logout or a rate limit's count.
//
// Calls wait for a leader during an election, and until this node has had its first leader. Once the
// node knows that the quorum is lost, after 3 to 7 s, writes and reads that need a leader fail fast
// with [ErrNoLeader], and those that are waiting return. [Cache.WaitReady] and the methods of
// [Cluster] wait until their deadline.
//
// # Expiry
//
// Any entry can have a TTL. The leader timestamps each write, so all nodes agree on when an entry
// expires, even if their wall clocks differ or the leader changes. Get may return an entry for up to
// 50 ms after that, plus the network delay from the leader. All nodes free its memory about a second
// later.
//
// A node that has just joined or restarted misses entries with a TTL until it has learned the
// cluster's time; after a restart from a data directory, it misses all entries. [Cache.WaitReady] waits
// for that.
//
// # Memory
//
// The cache stays within a memory budget by evicting entries; see [WithMemoryPercent].
//
// After a call has returned, imdgo uses no key, value, tag, name or slice of its caller, so strings
// that alias a request buffer, as Fiber's do, are safe to pass.
//
// Get decodes a value once per node and, as far as the budget allows, caches the result. Callers
// therefore share decoded values, and must not modify them. Each caller receives its own copy of a
// []byte value, and with [CopyOnRead], of every value.
//
// # Operation
//
// Call [Cache.Close] on SIGINT and SIGTERM, after the last request, as its example shows. The signals,
// log.Fatal and os.Exit skip a deferred Close, and the cluster then reloads the keys in use.
//
// [Cache.Cluster] reports members, problems, events and metrics, and manages nodes and maps.
// Package admin serves that API over HTTP, with a web console.
//
// [guarantees]: https://github.com/inelpandzic/imdgo/blob/main/docs/guarantees.md
package imdgo
