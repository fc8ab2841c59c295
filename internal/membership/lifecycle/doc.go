// Package lifecycle decides how a node bootstraps, joins, leaves and recovers a cluster.
//
// The package is a pure state machine, in the style of etcd-io/raft: [Machine.Step] consumes an [Event] and
// returns the [Action] values that a driver must perform. It uses no clock, lock, goroutine, network or source
// of randomness. The transcripts in testdata show each rule at work.
//
// # Incarnations
//
// A node without a data directory forgets its log and its votes when it restarts, so it must not return as the
// same voter. Each start is therefore a new incarnation, with a new node ID. An incarnation belongs to at
// most one cluster: a node leaves a cluster by stopping its incarnation, which drops its data, and starting
// the next. A Machine lasts for one incarnation.
//
// A promise binds an incarnation to form a cluster with one bootstrapper only. A consent is a member's agreement to a
// peer's recovery: it suspends voting, and reserves its next incarnation, which starts out promised to that peer.
//
// # States
//
// An incarnation starts in Resuming if it is in a cluster, in Promised if its predecessor consented to a
// recovery, and otherwise in Discovering.
//
//	from           to             when
//	Discovering    Promised       it grants a promise
//	Discovering    Bootstrapping  a quorum of seeds is in no cluster, and it bears the smallest name among them
//	Discovering    Joining        a peer knows a leader, or the node lists no seeds and bootstraps alone
//	Discovering    Stopped        the seeds ignore it
//	Promised       Discovering    the bootstrapper aborts its attempt, or needs no vote from it
//	Promised       Joining        the bootstrapper's cluster makes contact or lists it, or a peer knows a leader
//	Promised       Stopped        the bootstrapper is gone or ignored, or as in Discovering
//	Bootstrapping  Joining        a quorum promises, and the node writes the initial configuration
//	Bootstrapping  Discovering    too few promise, or another bootstrapper competes
//	Resuming       Joining        no other cluster replaced its own
//	Resuming       Stopped        another did
//	Joining        CatchingUp     it knows a leader
//	Joining        Leaderless     it knows no leader, and is in the configuration, or was until the last entries
//	Joining        Stopped        no leader makes contact, the bootstrapper is gone, or its cluster was replaced
//	CatchingUp     Active         it holds the state and the time, and is a voter or not needed as one
//	CatchingUp     Leaderless     it loses the leader
//	CatchingUp     Joining        it loses the leader, and is not in the configuration
//	CatchingUp     Stopped        an older cluster with the same seeds holds a quorum
//	Active         CatchingUp     it needs a snapshot, or awaits a promotion
//	Active         Leaderless     as in CatchingUp
//	Active         Joining        as in CatchingUp
//	Active         Stopped        as in CatchingUp
//	Leaderless     CatchingUp     it knows a leader
//	Leaderless     Joining        it is no longer in the configuration
//	Leaderless     Recovering     the quorum is permanently lost, but the survivors hold every acknowledged write
//	Leaderless     Stopped        it was removed, its cluster was replaced, or acknowledged writes are lost
//	Recovering     Leaderless     a peer objects, or too few seeds take part
//	Recovering     Stopped        all consent; its next incarnation starts a new cluster with its data
//
// From Joining, CatchingUp, Active and Leaderless, a node also moves to Recovering at an operator's request,
// and to Stopped if its address resolves to another process and it uses no data directory.
//
// # Bootstrap
//
// Seeds are the configured addresses through which nodes find each other. A bootstrapper collects promises from
// a quorum of them, and a node holds one promise at a time, so two bootstrappers cannot both succeed. No node takes
// part in a bootstrap while it sees a cluster that may still elect a leader or recover.
//
// Seeds are elastic if they come from DNS, or are a static list with a configured quorum. A quorum of those is also a
// majority of the listed nodes. An address that refuses connections counts as having no node, but not during the first
// 8 s of a process, when a network policy may be the cause. While static lists differ, a bootstrap also needs half of
// the nodes that may run in each of the other lists.
//
// # Loss of the quorum
//
// A voter is lost once another incarnation responds at its address. A silent voter is not, unless
// [Config.DeadTimeout] expires and the [Policy] allows it. With elastic seeds and no data directory, one that refuses
// connections is lost at once, if that costs no acknowledged write. While the voters that are not lost are a majority,
// everyone waits for Raft to elect a leader. Otherwise Raft never will, and the survivors choose:
//
//   - If exactly half of the voters are lost and the others respond, every majority that acknowledged a write
//     includes a survivor. The survivor with the newest log recovers: it starts a new cluster with its data.
//   - If more are lost, or a survivor is silent for 30 s, an acknowledged write may be missing, and a deleted entry
//     could return. The survivors abandon the cluster and drop their data, and the seeds bootstrap an empty one.
//
// The newest log also recovers if the survivors are a majority, but their logs and configurations differ so that none
// of them can win an election. That takes a crash during a change of configuration.
//
// A survivor serves its stale entries until it abandons the cluster. Nodes that restart while it still reports a
// leader may first join the dead cluster. They then take part in its recovery, or else time out after 5 s.
//
// # Limits
//
// docs/failures.md states these by class, and testdata/split_brain.txt lists the split brains.
//
//   - While a change of voters is uncommitted, the cluster can restart empty if a majority of either the old or the new
//     voters crashes. The member with the newest log must then reach the surviving voters and the seeds.
//   - A voter that no other survivor has heard of counts as crashed. It is no seed, and was promoted while they were
//     cut off from the leader, or they received its uncommitted removal before they restarted from disk.
//   - A survivor that DNS does not list must contact the restarted nodes during their wait of 2.5 s, and can take 3 s
//     to notice that its leader is gone. It also misses the wait if its own DNS cache lags, or if a new node advertises
//     the name of a seed whose record is stale.
//   - With elastic seeds, an address that alternates between silence and refusal keeps counting toward the majority,
//     and can block a bootstrap or a recovery. A name that leads to a wrong machine, which refuses, counts as stopped.
//   - An alias is an address by which the seeds list a node that advertises another. Until the others learn of it,
//     usually within 6 s, or once another node has it, they may give up on the node as if it were no seed. While the
//     lists differ, a node that never finds its own alias, as behind NAT, can block a bootstrap.
//   - A node with a data directory and its duplicate keep separate clusters if the duplicate bootstrapped during a
//     network partition, or uses an alias of the name with a quorum of 1.
//
// # Models
//
// model_test.go searches all interleavings of the real machine, for up to three nodes, listed or in DNS, and a bounded
// depth. change_test.go enumerates crashes during a change of configuration, for up to five voters, and random_test.go
// plays random sequences of changes before a crash. A coarser model in package quorum covers up to seven seeds and
// unlimited failures. Cluster tests and the chaos harness cover stale DNS and data directories.
//
// # Rounds
//
// A [Tick] starts a round. At most one of the actions that a step returns yields a result, and it comes last.
// The driver feeds that result back, until a step returns no such action, and then waits for
// [Status.TickInterval] or a leader change. Requests from peers may arrive at any time, also within a round.
package lifecycle
