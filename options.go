package imdgo

import (
	"cmp"
	"context"
	"crypto/tls"
	"log/slog"
	"math"
	"net"
	"net/netip"
	"runtime"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/inelpandzic/imdgo/internal/config"
	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/membership/discovery"
	"github.com/inelpandzic/imdgo/internal/partition"
	"github.com/inelpandzic/imdgo/internal/raft/logstore"
	"github.com/inelpandzic/imdgo/internal/transport"
)

// DefaultPort is the port of an address that does not specify one.
const DefaultPort = discovery.DefaultPort

// An Option configures a [Cache]. Passing an empty string to an option is the same as omitting the
// option, so the result of os.Getenv can be passed directly. A [*Config] is also an Option.
type Option interface{ apply(*config.Config) error }

// Config is the configuration of imdgo's original API, which [New] still accepts as an [Option].
// New programs usually use [WithMembers] and [WithLogger].
//
// Unlike with those options, New does not require [WithSecret] or [WithInsecure]; it logs a warning
// if the port is unprotected.
type Config struct {
	// Members lists the addresses of all nodes, including this one, as for [WithMembers]. If it is
	// empty, the cache is a single node.
	Members []string
	// LogLevel selects a logger that writes to standard error, and sets its level: trace, debug,
	// info, warn, error or off. It is ignored if Logger is set.
	LogLevel string
	// Logger receives the log messages. For the default, see [WithLogger].
	Logger hclog.Logger
}

func (c *Config) apply(s *config.Config) error {
	if c == nil {
		return errs.Invalidf("a nil *Config")
	}
	s.Protection.Optional = true
	if c.Members != nil {
		if err := WithMembers(c.Members...).apply(s); err != nil {
			return err
		}
	}
	if c.LogLevel != "" {
		if s.LogLevel = hclog.LevelFromString(c.LogLevel); s.LogLevel == hclog.NoLevel {
			return errs.Invalidf("log level %q: it must be one of trace, debug, info, warn, error, off", c.LogLevel)
		}
	}
	if c.Logger != nil {
		s.Logger = c.Logger
	}
	return nil
}

// WithDataDir persists the cache in dir, so that acknowledged writes survive even if all nodes stop
// or crash together. Entries continue to expire while the nodes are down. Each node needs its own
// directory on a local disk, which New creates if necessary. Set it on all nodes or on none;
// [Cluster.Problems] reports a mix.
//
// Reads are unaffected. A write returns once a quorum has synced it to disk, and concurrent writes
// share a sync. Close keeps the node in the cluster; [Cache.Leave] removes it and empties the
// directory.
//
// # Disk usage
//
// The directory needs up to four times the memory budget: two snapshots, and a log of up to twice
// the budget. Writes are throttled if they outpace snapshots. Small budgets can need more: up to
// 512 KiB per partition below 32 MiB, and five times the size of any single write that exceeds a
// third of the budget.
//
// # Corruption
//
// New verifies the whole directory. If a file is corrupt, missing, or belongs to another node, the
// error names it. Remove the directory, and the node rejoins and receives all entries from the
// cluster. If only the newest snapshot is corrupt, New logs a warning and uses the previous one.
// There is none while a snapshot is being written, or after the node has had to free disk space.
//
// Never restore a backup of the directory while other nodes are running. The cluster could lose
// acknowledged writes, and imdgo cannot detect that.
//
// A running node stops if it detects corruption, and within a second if the directory is deleted,
// moved or replaced; in the latter case Close returns an error too. Local reads then miss, and
// methods return [ErrClosed] with the cause. If only files of partitioned maps are affected, the
// node keeps running and fetches their entries from other replicas. A partition without another
// replica restarts empty.
//
// # Full disk
//
// On a full disk, the node frees its older snapshot and its log, and continues. If a new snapshot
// still does not fit, writes on this node time out until there is space. A leader hands over its
// leadership, and the other nodes continue. If the disk is too full to start an election or to
// store a partition replica, the node stops; free some space, and restart it.
//
// On Linux, the node keeps a reserve, so that the state can still be shrunk. A leader then rejects
// writes that can grow a map until they time out, but accepts Delete and linearizable reads while
// half a snapshot would fit, and Clear until the disk is full. A follower stops appending at half a
// snapshot. After that, a Clear reaches it only in a snapshot, once the leader has compacted its
// log.
//
// # Architectures
//
// On riscv64, loong64 and mips, New rejects a data directory, because raft-boltdb does not support
// them.
func WithDataDir(dir string) Option {
	return option(func(s *config.Config) error {
		if dir == "" {
			return nil
		}
		if !logstore.DurableSupported {
			return errs.Invalidf("data directory %q: raft-boltdb does not support %s: remove WithDataDir to keep the "+
				"cache in memory", dir, runtime.GOARCH)
		}
		s.DataDir = dir
		return nil
	})
}

// WithDefaultTTL sets the TTL of entries that this node writes if neither the write nor the map
// specifies one. The default is 0, which means that they do not expire.
func WithDefaultTTL(d time.Duration) Option {
	return option(func(s *config.Config) error {
		if d < 0 {
			return errs.Invalidf("default TTL %v: it must not be negative", d)
		}
		s.DefaultTTL = d
		return nil
	})
}

// WithTimeout sets the timeout of calls that take no context, or whose context has no deadline. It
// must be positive. The default is 10 s.
func WithTimeout(d time.Duration) Option {
	return option(func(s *config.Config) error {
		if d <= 0 {
			return errs.Invalidf("timeout %v: it must be positive", d)
		}
		s.Timeout = d
		return nil
	})
}

// WithMaxValueSize limits the size of an encoded value that this node writes, in bytes. The default
// is 1 MiB, and the maximum is 16 MiB. The smallest memory budget in the cluster may impose a lower
// limit; see [Map.SetMany].
func WithMaxValueSize(bytes int) Option {
	return option(func(s *config.Config) error {
		if bytes <= 0 || bytes > maxMaxValueSize {
			return errs.Invalidf("maximum value size of %d bytes: it must be between 1 and %d", bytes, maxMaxValueSize)
		}
		s.MaxValue = bytes
		return nil
	})
}

// WithLogger sets the logger. The default is the current [slog.Default], even if the program calls
// [slog.SetDefault] after New; until it does, only warnings and errors are logged.
//
// Messages of the Raft library are logged at level Debug, except for disk errors.
func WithLogger(l *slog.Logger) Option {
	return option(func(s *config.Config) error {
		if l == nil {
			return errs.Invalidf("a nil *slog.Logger")
		}
		s.Logger = config.FromSlog(l)
		return nil
	})
}

// A Network provides the connections between nodes. Addresses have the form host:port.
type Network interface {
	Listen(addr string) (net.Listener, error)
	Dial(ctx context.Context, addr string) (net.Conn, error)
}

// WithNetwork replaces TCP, for tests. Package imdgotest provides a Network with fault injection. A
// node cannot detect its own address on such a network, so also set [WithBindAddr].
func WithNetwork(n Network) Option {
	return option(func(s *config.Config) error {
		if n == nil {
			return errs.Invalidf("a nil Network")
		}
		s.Network = n
		return nil
	})
}

// A Clock is a source of time. Now returns the wall clock time. Elapsed returns the time since an
// arbitrary point; it must be monotonic, and must advance while the machine is suspended. Both
// methods must be cheap and safe for concurrent use.
type Clock interface {
	Now() time.Time
	Elapsed() time.Duration
}

// WithClock replaces the system clock, for tests. Package imdgotest provides a Clock that can jump.
func WithClock(c Clock) Option {
	return option(func(s *config.Config) error {
		if c == nil {
			return errs.Invalidf("a nil Clock")
		}
		s.Clock = c
		return nil
	})
}

// WithMemoryPercent sets the memory budget to a percentage of the application's memory, which is
// the smallest of GOMEMLIMIT, the cgroup's memory limit, and the machine's memory. It must be
// greater than 0 and at most 100. The default is 20.
//
// The budget covers keys, values, the index, decoded values, and, without a data directory, the
// Raft log. A write that does not fit evicts other entries, the same ones on all nodes; see
// [EvictionPolicy].
//
// All nodes use the smallest budget in the cluster, and [Stats] names the node that has it. The
// cluster rejects a new node that would more than halve the budget, unless that node uses
// [WithMemoryBytes].
//
// # Garbage collection
//
// The garbage collector needs headroom beyond the budget: with the default GOGC, the heap grows to
// about twice the live data. If the budget exceeds a third of the container's memory, set
// GOMEMLIMIT to 90 % of the container's limit. New logs a warning if the process could run out of
// memory before the cache reaches its budget.
//
// # Snapshots
//
// A node that has been disconnected for long receives a snapshot from the leader. If the snapshot
// and the old entries do not both fit, the node drops the old entries first. Until the snapshot is
// installed, its local reads miss, and its writes and linearizable reads block. A node that is
// needed for the quorum keeps its old entries instead, and temporarily uses up to twice its budget.
func WithMemoryPercent(percent float64) Option {
	return option(func(s *config.Config) error {
		if !(percent > 0 && percent <= 100) { // also rejects NaN
			return errs.Invalidf("memory budget of %v %%: it must be more than 0 and at most 100 %%", percent)
		}
		s.Memory.Percent = percent
		return nil
	})
}

// WithMemoryBytes sets the memory budget in bytes, at least 1 MiB. It is an alternative to
// [WithMemoryPercent], which describes the budget; New rejects a combination of the two.
func WithMemoryBytes(bytes int64) Option {
	return option(func(s *config.Config) error {
		if bytes < config.MinMemory {
			return errs.Invalidf("memory budget of %d bytes: the minimum is %d", bytes, config.MinMemory)
		}
		s.Memory.Bytes = bytes
		return nil
	})
}

type option func(*config.Config) error

func (o option) apply(s *config.Config) error { return o(s) }

// newSettings applies the options to the defaults.
func newSettings(opts []Option) (*config.Config, error) {
	s := config.Default()
	for _, o := range opts {
		if o == nil {
			return nil, errs.Invalidf("a nil Option")
		}
		if err := o.apply(s); err != nil {
			return nil, err
		}
	}
	return s, s.Validate()
}

// maxMaxValueSize is the upper bound for [WithMaxValueSize], in bytes. A value is a single log entry,
// which delays all other writes while it is replicated.
const maxMaxValueSize = 16 << 20

// WithMembers sets the seeds: the addresses of the nodes that bootstrap the cluster. Pass the same
// list to all nodes, which can then start in any order. An address is host or host:port, where host
// is a name or an IP address and the port defaults to 6701. Empty addresses and surrounding spaces
// are ignored.
//
// Without members, the cache is a single node, and opens no port unless [WithBindAddr] is set. New
// logs a warning if the list is given but empty.
//
// Each node finds itself in the list by its IP address, or by its host name if the names do not
// resolve yet. If its listed address is not on a local interface, as behind NAT, also set
// [WithAdvertiseAddr].
//
// # DNS discovery
//
// "dns:host:port" stands for every IP address of host, as with a headless service in Kubernetes.
// "srv:name" stands for every target of an SRV record, with port 6701 if a target's port is 0. Both
// forms require [WithBootstrapQuorum].
//
// The names need not resolve when New is called. They are resolved again while nodes are missing,
// and at least every 30 s. The responses of the last minute are merged, because some DNS servers
// return only a subset each time, and a failed lookup keeps the known addresses.
//
// # Nodes outside the list
//
// Other nodes can join with the same list, and their own address in [WithBindAddr]. They hold all
// entries, and can read and write. With three or more seeds, they never become voters, so losing
// them does not affect the quorum. With one or two seeds, they can. With such a short list, or with
// DNS discovery, a node waits 2.5 s before it bootstraps a cluster, in case an existing one
// contacts it.
//
// To change the list of a running cluster, change one address per deployment. See
// docs/configuration.md, which also describes the migration from a list to DNS discovery.
func WithMembers(addrs ...string) Option {
	return option(func(s *config.Config) error {
		list, err := discovery.ParseList(addrs)
		if err != nil {
			return errs.Invalidf("%w", err)
		}
		if len(list) > 0 || s.Members == nil {
			s.Members = list
		}
		return nil
	})
}

// WithBindAddr sets the host:port on which this node listens. The default is its address in
// [WithMembers]. An empty host or 0.0.0.0 listens on all interfaces, and port 0 selects a free
// port. Other nodes still dial the listed address.
//
// Without WithMembers, the node bootstraps a new cluster, which others join by listing its address.
// It first waits 2.5 s in case an existing cluster contacts it, unless the port is 0.
func WithBindAddr(addr string) Option {
	return option(func(s *config.Config) error {
		s.Bind = cmp.Or(strings.TrimSpace(addr), s.Bind)
		return nil
	})
}

// WithAdvertiseAddr sets the host:port that other nodes dial. The default is this node's address in
// [WithMembers], or else its bind address. If the node is listed in WithMembers, addr must match
// its entry.
func WithAdvertiseAddr(addr string) Option {
	return option(func(s *config.Config) error {
		addr = strings.TrimSpace(addr)
		if addr == "" {
			return nil
		}
		parsed, err := discovery.ParseDialed(addr)
		if err != nil {
			return errs.Invalidf("advertised %w", err)
		}
		s.Advertise = parsed
		return nil
	})
}

// WithBootstrapQuorum sets how many nodes must agree to bootstrap a cluster, or to resume one that
// has lost its quorum. It is required with DNS discovery; see [WithMembers]. With a static list,
// the default is a majority of the list, or all but two if it has seven or more addresses. Use the
// same value on all nodes.
//
// Choose more than half of the largest number of nodes that can run before the cluster exists.
// Otherwise a network partition could let both sides bootstrap, causing a split brain. For three
// replicas in Kubernetes, use 2; if a rolling update can start a fourth pod before the cluster
// exists, use 3.
//
// With DNS discovery, voters are chosen from the nodes in the DNS response. Other nodes, such as
// jobs, are promoted only temporarily, while there are fewer than n voters.
func WithBootstrapQuorum(n int) Option {
	return option(func(s *config.Config) error {
		if n < 1 {
			return errs.Invalidf("%d expected nodes: the minimum is 1", n)
		}
		s.Membership.Expect = n
		return nil
	})
}

// A Resolver looks up DNS names. [*net.Resolver] implements it.
type Resolver interface {
	LookupNetIP(ctx context.Context, network, host string) ([]netip.Addr, error)
	LookupSRV(ctx context.Context, service, proto, name string) (cname string, addrs []*net.SRV, err error)
}

// WithResolver replaces the system's resolver for the names in [WithMembers], for tests or a custom
// DNS server. Nodes dial the IP addresses that r returns, even with [WithNetwork].
//
// If r also has the LookupCNAME method of [*net.Resolver], it is used to fully qualify "dns:"
// names, which distinguishes services with the same short name, such as staging and production.
func WithResolver(r Resolver) Option {
	return option(func(s *config.Config) error {
		if r == nil {
			return errs.Invalidf("a nil Resolver")
		}
		s.Resolver = r
		return nil
	})
}

// WithMaxVoters limits the number of voters. The default is 5, and the minimum is 1. Use an odd
// number, and the same one on all nodes; if they disagree, the leader's value applies.
//
// A write needs a majority of the voters. Additional nodes are non-voters: they hold all entries
// and read locally, but do not slow down writes. If a voter leaves, or is unreachable for two
// seconds, the leader promotes an eligible non-voter (see [WithMembers]), preferably in the zone
// with the fewest voters (see [WithZone]).
//
// Without data directories, all nodes lose their entries if a majority of the voters crashes at the
// same time, unless [WithUncleanRecovery] is set.
func WithMaxVoters(n int) Option {
	return option(func(s *config.Config) error {
		if n < 1 {
			return errs.Invalidf("%d voters: the minimum is 1", n)
		}
		s.Membership.MaxVoters = n
		return nil
	})
}

// WithUncleanRecovery keeps the cache's entries after a majority of the voters has crashed without
// data directories, at the risk of resurrecting overwritten and deleted entries. Without it, the
// cluster restarts empty in that case. Do not use it if a deleted entry must stay deleted, such as
// the session of a user who has logged out.
//
// The survivor with the most recent state takes over, even if it is a non-voter and has missed
// writes, and the crashed nodes rejoin it. Set the option on all nodes. It delays a cluster's first
// start by 2.5 s, because an empty node waits in case a survivor contacts it.
func WithUncleanRecovery() Option {
	return option(func(s *config.Config) error {
		s.Membership.KeepOld = true
		return nil
	})
}

// WithDeadMemberTimeout sets how long a member may be unreachable before the leader removes it. The
// default is 1 minute, or 15 minutes with a data directory; 0 means never. If the nodes disagree,
// the leader's value applies.
//
// Regardless of this timeout, a dead voter is demoted within seconds if another member can replace
// it. Otherwise it counts as a missing voter until it is removed. The leader removes one member at
// a time, and only while it has a quorum. A removed node that comes back rejoins automatically.
//
// # Without a quorum
//
// After the timeout, a cluster without a quorum stops waiting for voters that [WithMembers] or DNS
// no longer lists. Lists of one or two addresses have stricter rules; see docs/guarantees.md.
//
// The entries survive if at least half of the voters are still running. Otherwise the cluster
// restarts empty, unless [Cluster.Recover] was called first. With data directories, it never
// restarts empty on its own, but waits for the voters or for Recover.
func WithDeadMemberTimeout(d time.Duration) Option {
	return option(func(s *config.Config) error {
		if d < 0 {
			return errs.Invalidf("dead member timeout %v: it must not be negative", d)
		}
		s.Membership.DeadTimeout = d
		return nil
	})
}

// WithClusterName names the cluster. Nodes with different names reject each other, so a
// misconfigured node cannot join the wrong cluster; both names then appear in a warning, and in the
// error of [Cache.WaitReady]. A name is at most 64 printable ASCII characters, without spaces. The
// default is "default".
//
// Nodes with the default name connect only if their lists of members overlap by more than half of
// the shorter list. Nodes with the same custom name always connect, so never give two services the
// same name.
//
// # Renaming
//
// A data directory records its cluster's name, and New rejects any other. Only a cluster with the
// default name can be renamed, by a rolling restart. Writes pause until a majority of the voters
// has the new name, and without data directories, all entries are lost.
func WithClusterName(name string) Option {
	return option(func(s *config.Config) error {
		name = strings.TrimSpace(name)
		if err := transport.CheckClusterName(name); err != nil {
			return errs.Invalidf("%w", err)
		}
		s.Cluster = cmp.Or(name, s.Cluster)
		return nil
	})
}

// WithSecret authenticates and encrypts all connections between nodes with a shared secret, using
// TLS 1.3. It needs no certificates, and does not depend on clocks. Pass the same secret to all
// nodes:
//
//	imdgo.WithSecret(os.Getenv("CACHE_SECRET"))
//
// Generate one with "openssl rand -hex 32". It must have at least 32 characters, 8 of them
// distinct; surrounding white space is ignored. Anyone who knows it can read and modify the cache,
// so use a separate secret for each cluster. [WithTLS] is the alternative for organizations with a
// CA; do not combine them.
//
// An empty secret is allowed without members, as in development. With members it is an error, so
// that an unset environment variable cannot leave the port open.
//
// # Rotation
//
// Two nodes accept each other if they share any secret. To rotate, do a rolling restart with
// WithSecret(new, old), and another with WithSecret(new). Empty secrets are ignored if one is set,
// so a program can always pass os.Getenv("CACHE_OLD_SECRET") as well.
//
// # Rejected connections
//
// Nodes that share no secret reject each other, as do a node with a secret and one without. Both
// log the peer's address, at most once a minute. The error of [Cache.WaitReady] gives the reason,
// and [Stats] counts the connections.
func WithSecret(secrets ...string) Option {
	var given []string
	for _, secret := range secrets {
		if strings.TrimSpace(secret) != "" {
			given = append(given, secret)
		}
	}
	// Deriving a key takes 50 ms of CPU time, so nodes in one process share the result.
	derived := sync.OnceValues(func() (*transport.TLS, error) { return transport.NewSecret(given...) })
	return option(func(s *config.Config) error {
		if s.Protection.EmptySecret = len(given) == 0; s.Protection.EmptySecret {
			return nil
		}
		secure, err := derived()
		if err != nil {
			return errs.Invalidf("%w", err)
		}
		return s.Protection.Choose("WithSecret", secure.Clone())
	})
}

// WithInsecure disables both encryption and authentication, so anyone who can reach the port can
// read and modify the cache. Use it only on a network that isolates the port from all other
// programs.
func WithInsecure() Option {
	return option(func(s *config.Config) error { return s.Protection.Choose("WithInsecure", nil) })
}

// WithTLS authenticates and encrypts all connections between nodes with mutual TLS 1.3. Set it on
// all nodes: a node with TLS and one without reject each other. [WithSecret] offers the same
// protection without certificates.
//
// c must set RootCAs to the CA that signs the nodes' certificates, and Certificates to this node's
// certificate. New copies c, and rejects a configuration that does not verify peers, such as one
// with InsecureSkipVerify.
//
// # Names
//
// A node's certificate must be valid for its name. That is ServerName if set, and otherwise the
// node's host in the list of members, or the host of [WithAdvertiseAddr] if it is not listed.
//
// Set ClientCAs if another CA signs the nodes' client certificates. The names in those certificates
// are not checked.
//
// # Rotation
//
// To replace certificates without a restart, set both GetCertificate and GetClientCertificate,
// because nodes dial each other in both directions. They are called for each new connection.
// GetConfigForClient is also supported.
//
// # Rejected connections
//
// A failed handshake is logged at most once a second per address, and counted in [Stats]. See
// docs/security.md for how to create and rotate certificates.
func WithTLS(c *tls.Config) Option {
	return option(func(s *config.Config) error {
		secure, err := transport.NewTLS(c)
		if err != nil {
			return errs.Invalidf("%w", err)
		}
		return s.Protection.Choose("WithTLS", secure)
	})
}

// WithReplicationFactor sets the number of replicas of each partition, from 1 to 5. The default is
// 2. Use the same value on all nodes: the first node to use a partitioned map fixes it for the
// cluster's lifetime.
//
// With two replicas, an acknowledged write survives the loss of any node. With three, it also
// survives the loss of a second node before the first replica is rebuilt. With one, a node's
// partitions are lost with it.
func WithReplicationFactor(n int) Option {
	return option(func(s *config.Config) error {
		if n < 1 || n > partition.MaxCopies {
			return errs.Invalidf("WithReplicationFactor(%d): the minimum is 1, and the maximum is %d", n, partition.MaxCopies)
		}
		s.Partitions.Shape.Copies = n
		return nil
	})
}

// WithPartitionCount sets the number of partitions, from 8 to 32. The default is 8, or 32 if the
// cluster has at least eight nodes when it first uses a partitioned map. Use the same value on all
// nodes: the first node to use a partitioned map fixes it for the cluster's lifetime.
//
// Choose 32 if the cluster starts small and may grow beyond eight nodes. A node holds only whole
// replicas, so 8 partitions with two replicas can use at most 16 nodes. More partitions cost more
// CPU time per write.
func WithPartitionCount(n int) Option {
	return option(func(s *config.Config) error {
		if n < partition.Fewest || n > partition.Most {
			return errs.Invalidf("WithPartitionCount(%d): the minimum is %d, and the maximum is %d", n, partition.Fewest,
				partition.Most)
		}
		s.Partitions.Shape.Count = n
		return nil
	})
}

// WithPartitionedMemoryPercent sets the percentage of this node's memory budget that is reserved
// for partitioned maps. It must be greater than 0 and at most 100. The default is 50; at 100,
// replicated maps still keep 1 MiB.
//
// The reservation takes effect when the cluster first uses a partitioned map. Until then,
// replicated maps have the whole budget, so they may evict entries at that point.
func WithPartitionedMemoryPercent(percent float64) Option {
	return option(func(s *config.Config) error {
		if !(percent > 0 && percent <= 100) || math.IsNaN(percent) {
			return errs.Invalidf("WithPartitionedMemoryPercent(%v): it must be more than 0, and at most 100", percent)
		}
		s.Partitions.Percent = percent
		return nil
	})
}

// WithZone sets this node's failure domain, such as its availability zone. The name is at most 64
// bytes long. By default, all nodes are in one zone.
//
// Voters are spread over as many zones as possible, so with three zones, writes survive the loss of
// one. The replicas of a partition are placed in different zones, as far as that keeps the load
// balanced. Partitioned maps survive the loss of a zone if all zones have the same number of nodes,
// and there are at least as many zones as replicas.
func WithZone(name string) Option {
	return option(func(s *config.Config) error {
		if len(name) > maxZone {
			return errs.Invalidf("WithZone(%q…): a name of %d bytes, and the maximum is %d", name[:maxZone],
				len(name), maxZone)
		}
		s.Partitions.Zone = name
		return nil
	})
}

const maxZone = 64
