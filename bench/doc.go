// Command bench compares imdgo with similar systems, by running the same workloads on each of them in turn. This
// comment is its method. docs/benchmarks.md says how to rewrite the published results, and what can make a comparison
// unfair.
//
// # Usage
//
// Without flags, the command runs every case and prints the tables. -cases selects cases by prefix, and rejects an
// unknown name. -systems and -caches select what to compare. -h lists all flags, systems and caches.
//
//	database         a service with a database, as in database/99x5
//	fault, healing   that service during faults
//	queries          database queries, as in queries/restart/10
//	incident         database queries after instances stop, as in incident/deploy
//	set, get         writes and local reads, by node and number of callers, as in set/leader/512
//	zipf, uniform    in-process reads of small and full caches, as in zipf/full
//	zipf/load        a hit of GetOrLoad on a node that others could join
//	local            in-process reads of hot entries, also from rueidis's client-side cache
//	single           a Set and a GetOrLoad miss on a single node
//	heap             memory per entry
//	idle             the CPU usage of an idle cluster, whose entries have TTLs
//	failover         the pause of writes after the leader is killed, suspended or cut off
//	service          an HTTP service's latency and garbage collection, with and without GOMEMLIMIT
//
// Systems take turns within each round, and the tables show medians, except for stale reads. A ratio is the median of
// the rounds' ratios, so it can differ from the ratio of two medians; the README's percentages compare two medians. The
// rounds of a case add up over the commands that a JSON file lists under "setup". Cases in virtual time run once.
//
// For reads, writes and the service's requests, each process keeps the heap of a service alive; see
// [process.HoldServiceHeap]. That memory holds no pointers, so the collector need not scan it, and the tables do not
// count it as the cache's heap. The runs with faults and failovers do without it.
//
// In a process that holds only a small cache, Go's collector takes most of the time of a local cache's write or miss.
// No service has so small a heap, and a ratio to such a time would flatter imdgo.
//
// # A service with a database
//
//	go run . -cases database -duration 4s
//
// Three processes serve HTTP. A request reads rows through the cache, one after the other, and returns them as JSON.
// One in a hundred instead updates a row, and then invalidates it. Requests arrive at random times, regardless of
// pending ones, and each goes to a random instance. Reads follow a Zipf distribution. So do the updates of 99x1-hot,
// whereas those of the other workloads are uniform.
//
// A workload is named after the approximate percentage of hits in a shared cache, and the reads per request. 99x1-hot
// has 98 % hits.
//
//	workload  query  rows     Zipf exponent  TTL     requests per second  network
//	99x1-hot  1 ms   20,000   1.6            10 min  500                  0.2 ms each way
//	99x5      1 ms   20,000   1.47           10 min  300                  0.2 ms each way
//	99x1      1 ms   20,000   1.6            10 min  500                  0.2 ms each way
//	90x5      10 ms  100,000  1.2            80 s    300                  0.2 ms each way
//	90x1      1 ms   20,000   1.2            90 s    500                  0.2 ms each way
//	56x1      1 ms   20,000   1.01           3.5 s   500                  loopback
//
// Five reads cost Redis five round trips. 99x1 stands for a handler that knows its keys in advance, and fetches them
// with one MGET. 56x1 is the worst for imdgo's CPU time against Redis's: misses are its expensive operation, and Redis
// is as near as it can be.
//
// The caches are:
//
//   - imdgo, with WithSecret, calls GetOrLoad and Invalidate.
//   - imdgo-no-wait does not wait for the other instances in Invalidate.
//   - imdgo-no-invalidation invalidates nothing. It is a control, which the count of stale reads must expose.
//   - otter is one cache per instance. It calls Get with a loader, and Invalidate on that instance alone.
//   - otter-pubsub also sends a PUBLISH through go-redis. An invalidation discards a running load, and a failed PUBLISH
//     is retried. An instance that loses its subscription bypasses its cache, and empties it once it has subscribed
//     again.
//   - redis is one unencrypted server. A read is a GET with go-redis, and after a miss the query and a SET, without a
//     lock. An invalidation is a DEL.
//   - rueidis is the same, with rueidis's client-side cache in front of GET.
//
// A round starts new processes, and is much shorter than most TTLs. So the benchmark first replays three TTLs of
// requests on a model of each cache, and preloads the rows that the cache would then hold, with the remaining TTLs.
// Each cache thus earns its own hit ratio. Every preloaded row is current, so each stale read is caused by an update of
// its own round. After a warm-up of 0.4 s, a round measures 4 s. The rounds have different requests, and within a
// round, every cache gets the same ones.
//
// The packets between an instance and the database, Redis or another instance pass through a TUN device that holds each
// for at least 0.2 ms. The clients reach the instances over loopback.
//
//   - Latency is measured by the client, so it includes HTTP and JSON.
//   - A read is stale if it returns an older row than an update that had returned before its request started. A median
//     would hide a rare stale read, so the results show the total of all rounds. One popular row can dominate it.
//   - CPU time is that of the instances and the Redis server, including their HTTP handlers and database clients.
//   - The database runs in the clients' process, and sleeps for each query. Timers are coarse, so the table also shows
//     how long a query took.
//   - The machine's busy share also counts the clients, the database and the delay. Above about 60 %, the latencies
//     describe queues for the CPU rather than the caches.
//
// Redis and rueidis wait for their SET after a miss, and decode every hit. imdgo stores in the background, and like
// otter, returns a decoded struct. If Redis's clients did not wait for that SET, their misses would be somewhat faster.
//
// The rounds are short. A round has about 1,200 or 2,000 requests, so its p99 rests on 12 or 20 of them, and its
// updates are as few. With 99 % hits and one read, the p99 lies at the border between hits and misses. Every cache
// holds all that it loads, and the rounds are too short to include a fair share of garbage collection.
//
// # The service during faults
//
//	go run . -cases fault -rounds 1
//
// The service runs 99x1-hot at 200 requests per second, on loopback. A round-robin load balancer repeats a failed
// request on another instance. Each round runs one service per fault at the same time, with the same requests, and
// observes them for 70 s from the fault:
//
//   - A writer dies. An instance commits ten popular rows, and gets SIGKILL before it invalidates them. It starts again
//     after 5 s. In imdgo, it is not the leader. No request updates those rows again, because that would repair them.
//   - The leader or Redis crashes. It gets SIGKILL, and starts again after 5 s. Redis has no replica. imdgo's leader is
//     also an instance of the service, so imdgo must assume that invalidations were lost, and reloads.
//   - A fourth instance joins, and gets its share of the requests once it is ready.
//
// Immediately after each fault, a request updates the most popular row, because a random update would hardly ever meet
// an election.
//
// An old value is served from the return of its update, or the death of its writer, to the start of its last stale
// read. If pub/sub has lost an invalidation, nothing but the TTL of ten minutes, or another update, ends that. Its
// restarted instance starts empty, and so serves the new rows, whereas imdgo's receives the old entries. That is why
// pub/sub has fewer stale reads at first. The case healing observes the writer's death for 610 s, in one round, until
// pub/sub heals too. The staleness of pub/sub grows with the TTL, and imdgo's does not.
//
// During faults, the extra queries understate the cost for both caches, because a rare row is reloaded only at its next
// read. Most of pub/sub's queries after the crash of Redis come from bypassing the cache. A variant that keeps using
// the cache makes fewer queries, but serves old values while Redis is down. The loss of a host, which only a timeout
// detects, is not among these faults.
//
// # Database queries
//
//	go run . -cases queries
//
// Each instance reads through GetOrLoad, or through Get with a loader on its own otter cache. The caches are real, but
// they run in one process on an in-memory network and in virtual time (testing/synctest), so the counts do not depend
// on the machine's speed. They still vary a little between runs. Queries take no time, and nothing is invalidated. Each
// workload counts the queries of 30,000 requests:
//
//   - Entries expire: 3,000 keys with a TTL of 15 s, after a warm-up of at least two TTLs. imdgo normally loads an
//     expired key once, and otter once per instance.
//   - Rolling restart: every instance has cached all 3,000 keys, and none expires, so the restart causes every query.
//     The instances restart one at a time over 30 s, and receive requests once they are ready. The release does not
//     change; a new one reloads the entries in imdgo too.
//   - The data does not fit: 30,000 values of 10 kB with constant popularity, after a warm-up of 30,000 requests per
//     cache (for otter, per instance). Each instance has 32 MiB. otter uses all of it for entries, while imdgo's budget
//     also covers its Raft log. Every instance of a replicated map holds the same entries, so more instances add no
//     capacity.
//
// # Incidents
//
//	go run . -cases incident
//
// These cases count database queries as above, in a service that has been running for a while: every instance has
// cached all keys, and they expire at random times within their TTL. Both caches get the same requests. Each incident
// starts with the first request, and an instance restarts at its old address.
//
//   - Restarts replace one instance every 45 s, as with the minReadySeconds of docs/sessions.md#on-kubernetes, by the
//     same release.
//   - A deploy replaces the instances at the same pace, by a release that fixes a query. All values of the old release
//     are wrong.
//   - A faulty canary replaces one instance, loads only wrong values, and is rolled back after five minutes.
//   - A crash ends one process, which restarts after 10 s.
//   - A pod in a crash loop crashes 30 s after each start, and restarts with Kubernetes' backoff of 10 s to 5 minutes.
//   - A dead member crashes and never returns. The cluster removes it after a minute, or with data directories after
//     15.
//
// A reload restarts the TTL, and so saves a later query; the extra queries are net of that.
//
// A deploy reloads the keys in use once for the whole service, whereas otter refills each instance. But a fix takes
// effect later: imdgo serves the old release's values on all instances until a minute after the rollout, and otter only
// on those that it has yet to replace. So imdgo has more wrong reads in a deploy. A canary starts with the others'
// correct values, and has fewer, although their number varies severalfold between runs. Its rollback reloads the whole
// service.
//
// Any instance may have died between a commit and its Invalidate, so imdgo reloads the keys in use of the whole
// service, spread over a minute. otter loses only the entries of the instance that stopped, and its other instances
// keep any stale value until it expires. So a crash costs imdgo as much as a local cache, and a lasting failure much
// more:
//
//   - A crash costs about as many extra queries, at a higher peak: the requests to all instances cause reloads, and not
//     only those to the restarted one.
//   - A restart without Close reloads the keys in use every minute while it lasts, so a slower one costs more. otter
//     refills each instance once.
//   - A crash loop costs several times as many extra queries. A short-lived otter loads only the keys that are read
//     from it, whereas imdgo reloads everything in use once or twice per crash.
//   - A dead member costs otter nothing, and even leaves one cache fewer to fill. imdgo cannot tell it from an isolated
//     instance that still writes to the database, so it reloads every minute until the member is removed, and once more
//     afterwards. With data directories, this is the most expensive incident. imdgo remove or a shorter
//     WithDeadMemberTimeout ends it sooner.
//
// Repeated failures do not raise the peak, because a key is reloaded at most about once a minute.
//
// # Reads
//
// Reads run in one process, against a single imdgo node, and every read is a hit. The values are structs of 14 fields
// and 260 encoded bytes. imdgo stores values encoded, and caches decoded values in the memory that remains. otter
// stores the structs themselves; "otter coarse" uses its coarse clock. Each round draws fresh keys, and the reader
// reads one byte of three strings of each struct. A cache that is partly full uses 40 % of its budget.
//
// For a full cache, the benchmark searches for the budget that gives imdgo otter's live heap, until it is within 1.5 %
// or seven attempts are spent. If imdgo's entries need more, the budget just holds them. The tables show both heaps. To
// fill the memory for decoded values, imdgo first serves Zipf reads and one read of every key.
//
// With a large heap, most rounds would contain no cycle of the garbage collector, and the median would omit the cost.
// So the collector is off during a round, and one cycle is timed after it. With GOGC=100, a cycle runs whenever a
// program has allocated as much as is live, so the round is charged
//
//	allocated bytes / live bytes × the cycle's CPU time
//
// divided among the readers' CPUs. This omits write barriers, and cycles that the rest of a service causes.
//
// A Set and a miss on a single node are measured in the same way as these reads, with the structs of the small cache. A
// miss stores a new key in a full cache, and its load function returns immediately. The Redis GET is measured
// separately. It fetches 100 bytes over loopback, from 10,000 keys, and decodes nothing.
//
// # Writes and failover
//
// Writes run on three processes that share one machine and communicate over loopback, without encryption. Each process
// holds a node and its callers. They draw 10,000 keys of 16 bytes uniformly, and write values of 100 bytes. Each caller
// starts a call when its previous call returns. [system.All] describes how each system is configured, and so does a
// JSON file under "setup".
//
// Failover is the time from the loss of the leader to the first acknowledgement, on another node, of a write that
// started after it. Callers retry after 250 ms. A killed process resets its connections, whereas a lost host is only
// detected by a timeout. Every system has its default election timeouts. Redis runs without Sentinel, so its failover
// is not measured.
package main
