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

// DefaultPort is the port of addresses without a port.
const DefaultPort = discovery.DefaultPort

// Option configures a [Cache]. A [*Config] is an Option as well. Passing "" to an option is like
// omitting the option, so you can pass the result of os.Getenv.
type Option interface{ apply(*config.Config) error }

// Config is an Option for programs that were written for imdgo before version 1.0.
//
// Deprecated: Use [WithMembers] and [WithLogger].
type Config struct {
	// Members are the addresses of all nodes in the cluster, including this one, see [WithMembers].
	// Empty: a single node.
	Members []string
	// LogLevel selects a logger that writes to standard error, and is its lowest level: trace, debug,
	// info, warn, error or off. If Logger is set, LogLevel has no effect.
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

// WithDataDir keeps the cache on disk as well. If all nodes stop or crash at the same time, the
// cache then keeps every acknowledged write. Entries also expire while the nodes are down. Give a
// data directory to all nodes or to none. Otherwise each node logs a warning, and
// [Cluster.Problems] names a node without a directory. Each node needs its own directory, on a disk
// of its own machine. New creates the directory if it does not exist.
//
// Reads cost the same as without a data directory. A write returns after a majority of the voters
// has written it to disk. Writes that arrive together share that wait. The directory needs up to
// four times the memory budget: two snapshots, and a log of up to twice the budget. If writes outpace
// the snapshots, they wait. Small budgets can need more: up to 512 KiB per partition if the budget is
// below 32 MiB, and five times the size of a single write that exceeds a third of the budget.
//
// With a data directory, Close keeps the node in the cluster. [Cache.Leave] removes the node from
// the cluster and empties the directory.
//
// # Damage
//
// New checks the whole directory. If a file is damaged or missing, or comes from another node, New
// returns an error that names the file. Remove the directory then. The node joins the cluster
// again, and receives all entries from the other nodes. If only the newest snapshot is damaged, New
// uses an older one and logs a warning. There is no older one while a snapshot is being written, or
// after the node has had to free disk space.
//
// Never restore an old copy of the directory while other nodes run. The cluster could then lose
// acknowledged writes, and imdgo cannot detect it.
//
// If a running node finds damage, the node stops. Local reads then find nothing. Methods with an
// error result return ErrClosed and the reason. The node also stops, within a second, if the
// directory is deleted, moved or replaced. Close then returns an error as well.
//
// If only files of partitioned maps are damaged or missing, the node goes on, and receives these
// entries from other nodes. If no other node has them, the partition begins again without entries.
//
// # Full disk
//
// If the disk is full, the node first frees its older snapshot and its log, and continues. If a new
// snapshot still does not fit, Set and other writes on this node time out until there is space
// again. On Linux, the node stops before the disk is completely full, so that the snapshot can still
// be made smaller. As the leader, it then rejects writes that can enlarge a map until they time out.
// It accepts Delete and linearizable reads while half a snapshot would fit, and Clear until the disk
// is full. As a follower, it stops storing writes at half a snapshot. After that, a Clear reaches it
// only with a snapshot, once further writes have made the leader compact its log.
//
// If the node is the leader, another node takes over. The other nodes go on. If the disk is too
// full to start an election, or to store a copy of a partition, the node stops. Free some space
// then, and restart the node.
//
// # Architectures
//
// If GOARCH is riscv64, loong64 or one of the mips architectures, New refuses a data directory,
// because raft-boltdb does not support them.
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

// WithDefaultTTL sets the TTL of entries that this node writes, if neither the write nor the map
// has a TTL. Default: 0, which means no deadline.
func WithDefaultTTL(d time.Duration) Option {
	return option(func(s *config.Config) error {
		if d < 0 {
			return errs.Invalidf("default TTL %v: it must not be negative", d)
		}
		s.DefaultTTL = d
		return nil
	})
}

// WithTimeout sets the limit for calls without a context, and for calls whose context has no
// deadline. Default: 10 s.
func WithTimeout(d time.Duration) Option {
	return option(func(s *config.Config) error {
		if d <= 0 {
			return errs.Invalidf("timeout %v: it must be positive", d)
		}
		s.Timeout = d
		return nil
	})
}

// WithMaxValueSize sets the maximum size of an encoded value that this node writes, in bytes.
// Default: 1 MiB. Maximum: 16 MiB. The smallest memory budget of all nodes may set a lower maximum,
// see [Map.SetMany].
func WithMaxValueSize(bytes int) Option {
	return option(func(s *config.Config) error {
		if bytes <= 0 || bytes > maxMaxValueSize {
			return errs.Invalidf("maximum value size of %d bytes: it must be between 1 and %d", bytes, maxMaxValueSize)
		}
		s.MaxValue = bytes
		return nil
	})
}

// WithLogger sets the logger. Default: [slog.Default], even if the program calls [slog.SetDefault]
// after New. Until the program sets a default logger, only warnings and errors are logged, by default
// to standard error.
//
// The Raft library logs at the level Debug, except for disk errors.
func WithLogger(l *slog.Logger) Option {
	return option(func(s *config.Config) error {
		if l == nil {
			return errs.Invalidf("a nil *slog.Logger")
		}
		s.Logger = config.FromSlog(l)
		return nil
	})
}

// Network listens and dials for the cache. Addresses have the form host:port.
type Network interface {
	Listen(addr string) (net.Listener, error)
	Dial(ctx context.Context, addr string) (net.Conn, error)
}

// WithNetwork replaces TCP. It is for tests: package imdgotest has a Network with faults. On such a
// network, the cache cannot find its own address. So also set WithBindAddr.
func WithNetwork(n Network) Option {
	return option(func(s *config.Config) error {
		if n == nil {
			return errs.Invalidf("a nil Network")
		}
		s.Network = n
		return nil
	})
}

// Clock is a source of time. Now returns the wall clock. Elapsed returns the time since an
// arbitrary moment. It must never go back, and must go on while the machine is suspended. Both
// methods must be cheap and safe for concurrent use.
type Clock interface {
	Now() time.Time
	Elapsed() time.Duration
}

// WithClock replaces the clock of the machine. It is for tests: package imdgotest has a Clock that
// can jump.
func WithClock(c Clock) Option {
	return option(func(s *config.Config) error {
		if c == nil {
			return errs.Invalidf("a nil Clock")
		}
		s.Clock = c
		return nil
	})
}

// WithMemoryPercent sets the memory budget as a percentage of the application's memory. The
// application's memory is the smallest of GOMEMLIMIT, the memory limit of the process's cgroup, and
// the memory of the machine. Default: 20. Minimum: more than 0. Maximum: 100.
//
// The budget includes keys and values, the index, and decoded values. Without a data directory, it
// also includes Raft's log. If a new entry does not fit, the cache evicts other entries in the same
// step. All nodes evict the same entries. [EvictionPolicy] says which entries go first.
//
// All nodes use the smallest budget in the cluster. [Stats] names the node with that budget. The
// cluster refuses a new node that would cut this budget by more than half. A node that sets its
// budget with [WithMemoryBytes] can join anyway.
//
// The Go garbage collector needs memory beside the budget. With the default GOGC, the heap grows to
// about twice the memory in use. If the budget is more than a third of the container's memory, set
// GOMEMLIMIT to nine tenths of the container's limit. New logs a warning if the process could run
// out of memory before the cache reaches its budget.
//
// If a node was disconnected for a long time, it receives a full copy from the leader. If there is
// no room for both the copy and the old entries, the node drops the old entries first. Until the
// transfer is complete, local reads on that node find nothing, and its writes and linearizable
// reads wait. Exception: if the node is needed for a majority, it keeps its old entries. It then
// needs up to twice its budget.
func WithMemoryPercent(percent float64) Option {
	return option(func(s *config.Config) error {
		if !(percent > 0 && percent <= 100) { // also refuses NaN
			return errs.Invalidf("memory budget of %v %%: it must be more than 0 and at most 100 %%", percent)
		}
		s.Memory.Percent = percent
		return nil
	})
}

// WithMemoryBytes sets the memory budget in bytes. Do not combine it with [WithMemoryPercent]. See
// that option for what the budget covers. Minimum: 1 MiB.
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

// maxMaxValueSize is the largest value for [WithMaxValueSize], in bytes. A value is one entry of
// Raft's log, and all other writes wait while it travels.
const maxMaxValueSize = 16 << 20

// WithMembers sets the addresses of the nodes that form the cluster. Give the same list to all
// nodes. An address is host or host:port, where the host is a name, an IPv4 address or an IPv6
// address. Default port: 6701. New ignores empty addresses, and spaces around an address.
//
// One address in the list can expand to several nodes. With "dns:host:port", every IP address of
// the host is a node. Use this form for a headless service in Kubernetes. With "srv:name", every
// target of the SRV record is a node. If a target's port is 0, imdgo uses 6701. Both forms need
// [WithBootstrapQuorum]. imdgo looks up the names again while nodes are missing, and at least every 30 s. A
// name need not resolve yet when New is called.
//
// imdgo merges all DNS answers of the last minute, because some name servers return only a few of
// the addresses each time. If a look-up fails, the known addresses stay.
//
// Each node finds itself in the list by its IP address. If the names do not resolve yet, it looks
// for its host name. If the node's listed address belongs to no network interface of the machine,
// for example behind NAT, also set [WithAdvertiseAddr] to that address. The nodes can start in any
// order, see [WithBootstrapQuorum].
//
// If you list three addresses or more, only the listed nodes can vote. Other nodes can join later:
// give them the same list, and set [WithBindAddr] to their own addresses. These extra nodes hold
// all entries, and can read and write. If they die, the majority is not affected. If you list only
// one or two addresses, unlisted nodes can vote as well. With such a short list, or with DNS
// discovery, a node waits 2.5 s before it creates a cluster, in case an existing cluster contacts
// it.
//
// To edit the list of a running cluster, change one address per deployment. docs/configuration.md
// says how, and how to move from a list to dns:.
//
// Without members, the cache is a single node. It opens no port, unless [WithBindAddr] is set. If
// the given list is empty, New logs a warning.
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

// WithBindAddr sets the address on which this node listens, as host:port. Default: this node's
// address in the list of members. With different ports, several nodes can run on one machine.
//
// If the host is empty or 0.0.0.0, the node listens on all interfaces. Other nodes still connect to
// the address that [WithMembers] lists for this node. If the port is 0, the node uses a free port.
//
// If you omit [WithMembers], the node starts a new cluster. Other nodes join by listing its
// address. Before it creates the cluster, the node waits 2.5 s in case an existing cluster contacts
// it. With port 0, no other node can know the address, and the node is ready at once.
func WithBindAddr(addr string) Option {
	return option(func(s *config.Config) error {
		s.Bind = cmp.Or(strings.TrimSpace(addr), s.Bind)
		return nil
	})
}

// WithAdvertiseAddr sets the address that other nodes dial, as host:port. If this node is listed in
// [WithMembers], addr must match its entry. Default: the address in the list, or else the bind
// address.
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

// WithBootstrapQuorum sets the number of nodes that must agree before they form a new cluster. It is
// required if an address in [WithMembers] starts with "dns:" or "srv:". Give the same number to all
// nodes. By default, n is a majority of the listed members. If you list seven members or more, the
// default is all but two. A cluster that has lost its majority also needs n nodes before it
// resumes.
//
// To choose n, find the largest number of nodes that might run before the cluster first forms. Use
// more than half of that number. Otherwise two halves that cannot reach each other could form two
// clusters. Example: with three replicas in Kubernetes, use 2. If a rolling update may start a
// fourth pod before the first cluster exists, use 3.
//
// With DNS discovery, the voters are chosen from the nodes in the DNS answer. Other nodes, such as
// jobs, normally do not vote. They become temporary voters while the cluster has fewer than n
// voters.
func WithBootstrapQuorum(n int) Option {
	return option(func(s *config.Config) error {
		if n < 1 {
			return errs.Invalidf("%d expected nodes: the minimum is 1", n)
		}
		s.Membership.Expect = n
		return nil
	})
}

// Resolver looks up names. [*net.Resolver] implements it.
type Resolver interface {
	LookupNetIP(ctx context.Context, network, host string) ([]netip.Addr, error)
	LookupSRV(ctx context.Context, service, proto, name string) (cname string, addrs []*net.SRV, err error)
}

// WithResolver replaces the system's resolver for the names in [WithMembers]. It is for tests, and
// for a name server of your own. The nodes dial the IP addresses that r returns, also on a network
// from [WithNetwork].
//
// If r also has the method LookupCNAME of [*net.Resolver], imdgo uses it to find the full names of
// dns: members. The full names tell apart two services that have the same short name, for example
// in staging and in production.
func WithResolver(r Resolver) Option {
	return option(func(s *config.Config) error {
		if r == nil {
			return errs.Invalidf("a nil Resolver")
		}
		s.Resolver = r
		return nil
	})
}

// WithMaxVoters sets the maximum number of nodes that have a vote. Default: 5. Minimum: 1. Use an
// odd number, and the same one on all nodes. If the nodes disagree, the leader's setting applies.
//
// A write needs the answers of more than half of the voters. Further nodes have no vote, and do not
// slow down writes. They hold all entries, and Get reads from their own memory. If [WithMembers]
// lists three addresses or more, unlisted nodes never vote. If a voter leaves, or is unreachable for
// two seconds, a non-voter replaces it. The leader prefers a node in the zone with the fewest voters,
// see [WithZone].
//
// Without data directories, even the surviving nodes lose their entries if a majority of the voters
// crashes at once. [WithUncleanRecovery] keeps them.
func WithMaxVoters(n int) Option {
	return option(func(s *config.Config) error {
		if n < 1 {
			return errs.Invalidf("%d voters: the minimum is 1", n)
		}
		s.Membership.MaxVoters = n
		return nil
	})
}

// WithUncleanRecovery keeps the entries of the cache after more than half of the voters have crashed
// without data directories. Set it on all nodes. The survivor with the newest entries takes over,
// even if it has no vote, and the crashed nodes join it when they are back.
//
// The survivor may have missed recent writes, so old values and deleted entries can reappear. Do
// not use this option if a removed entry must stay removed, for example the session of a user who
// has logged out. The first start of a cluster takes 2.5 s with this option, because an empty node
// waits in case a survivor contacts it. Without this option, the cache loses all entries if more
// than half of the voters crash.
func WithUncleanRecovery() Option {
	return option(func(s *config.Config) error {
		s.Membership.KeepOld = true
		return nil
	})
}

// WithDeadMemberTimeout sets the time after which the leader removes a member that it cannot reach.
// Default: 1 minute, with a data directory 15 minutes. 0 means never. If the nodes disagree, the
// leader's setting applies.
//
// A dead voter is demoted within seconds if another member can replace it, regardless of this
// timeout. Otherwise it counts as a missing voter until its removal. The leader removes one member at
// a time, and only while it has a quorum. A removed node that comes back rejoins by itself.
//
// The timeout also applies when half of the voters or more are missing, so that there is no leader.
// After the timeout, the cluster stops waiting for the voters that [WithMembers] or DNS no longer
// lists. Lists with only one or two addresses have stricter rules, see docs/guarantees.md.
//
// The entries survive if at least half of all voters are still running. Otherwise the cluster
// starts again, empty, unless you have called [Cluster.Recover] before. With data directories, the
// cluster never starts empty by itself, but waits for the voters or for Recover.
func WithDeadMemberTimeout(d time.Duration) Option {
	return option(func(s *config.Config) error {
		if d < 0 {
			return errs.Invalidf("dead member timeout %v: it must not be negative", d)
		}
		s.Membership.DeadTimeout = d
		return nil
	})
}

// WithClusterName sets the name of the cluster. Give the same name to all nodes. Nodes with
// different names refuse each other, so that a node with the member list of another cluster cannot
// join it by mistake. Both names then appear in a logged warning, and in the error of
// [Cache.WaitReady]. Default: "default". Maximum: 64 characters. A name has visible ASCII characters,
// and no spaces.
//
// Nodes with the default name compare their lists of members. Two nodes connect only if their lists
// overlap. The overlap must be more than half of the shorter list. Nodes with the same custom name
// connect even if their lists differ. So do not give two services one name.
//
// A data directory keeps the name of its cluster, and New refuses any other name. Only a cluster
// with the default name can get a name later: restart its nodes one after the other with the new
// name. Writes pause until a majority of the voters has the new name. Without data directories, the
// cluster loses all entries by this change.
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

// WithSecret protects all connections between the nodes with a secret that only the nodes know. The
// nodes check each other, and encrypt everything with TLS 1.3. There are no certificates to make or
// to renew, and wrong clocks do no harm. Give the same secret to all nodes:
//
//	imdgo.WithSecret(os.Getenv("CACHE_SECRET"))
//
// To make a secret, run: openssl rand -hex 32. Minimum: 32 characters, 8 of them different. Spaces
// and line breaks around a secret do not count. Everybody who has the secret can read and change
// the cache, so each cluster needs a secret of its own.
//
// Without members, the secret can be empty: a laptop needs none. If the node has members, an empty
// secret is an error, so that a missing environment variable cannot leave the port unprotected.
//
// # Replacing the secret
//
// Two nodes accept each other if they have a secret in common. To replace a secret, restart the
// nodes one after the other with WithSecret(new, old), and then again with WithSecret(new). If at
// least one secret is set, empty secrets are ignored, so your program can always pass
// os.Getenv("CACHE_OLD_SECRET").
//
// # Refused nodes
//
// If two nodes have no secret in common, both log a warning with the address of the other one, at
// most once a minute, and the error of [Cache.WaitReady] has the reason. [Stats] counts these
// connections. A node with a secret and a node without one refuse each other as well.
//
// If your organisation has a CA, you can use [WithTLS] instead. Do not combine the two options.
func WithSecret(secrets ...string) Option {
	var given []string
	for _, secret := range secrets {
		if strings.TrimSpace(secret) != "" {
			given = append(given, secret)
		}
	}
	// A secret takes 50 ms of processor time. Tests with several nodes in one process need it only
	// once.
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

// WithInsecure turns off encryption and authentication. Anyone who reaches the port can then read and
// change the cache. Use it only if your network keeps all other programs away from the port.
func WithInsecure() Option {
	return option(func(s *config.Config) error { return s.Protection.Choose("WithInsecure", nil) })
}

// WithTLS protects all connections between the nodes with TLS 1.3. Each node shows its certificate,
// and refuses nodes without a valid one. Use WithTLS on all nodes: a node with TLS and a node
// without TLS refuse each other. [WithSecret] gives the same protection without certificates.
//
// The configuration needs two fields. RootCAs has the CA that signs the certificates of the nodes.
// Certificates has the certificate of this node. New copies the configuration. New rejects a
// configuration that does not verify other nodes, such as one with InsecureSkipVerify.
//
// # Names
//
// The certificate of a node must be valid for the name of the node. If ServerName is set, all nodes
// have that name. Otherwise the name is the node's host in the list of members. If a node is not in
// the list, its name is the host of its advertised address, see [WithAdvertiseAddr].
//
// Set ClientCAs if a different CA signs the client certificates of the nodes. Default: RootCAs.
// imdgo does not check the names in the certificates of such a client CA.
//
// # Replacing certificates without a restart
//
// GetCertificate and GetClientCertificate return the certificate for each new connection. Set both:
// nodes dial each other in both directions. GetConfigForClient works as well.
//
// # Refused nodes
//
// If a connection fails because of TLS, this node logs the reason, at most once a second for each
// address. [Stats] counts these connections. docs/security.md shows how to make and replace
// certificates.
func WithTLS(c *tls.Config) Option {
	return option(func(s *config.Config) error {
		secure, err := transport.NewTLS(c)
		if err != nil {
			return errs.Invalidf("%w", err)
		}
		return s.Protection.Choose("WithTLS", secure)
	})
}

// WithReplicationFactor sets the number of copies of each partition of the partitioned maps. Default: 2.
// Minimum: 1. Maximum: 5. Set the same value on all nodes. The first node that uses a partitioned
// map fixes the value for the life of the cluster.
//
// With two copies, an acknowledged write survives the death of any node. With three, it survives
// even if a second node dies before the lost copy is rebuilt. With one copy, the death of a node
// loses its partitions.
func WithReplicationFactor(n int) Option {
	return option(func(s *config.Config) error {
		if n < 1 || n > partition.MaxCopies {
			return errs.Invalidf("WithReplicationFactor(%d): the minimum is 1, and the maximum is %d", n, partition.MaxCopies)
		}
		s.Partitions.Shape.Copies = n
		return nil
	})
}

// WithPartitionCount sets the number of partitions of the partitioned maps. Default: 8, or 32 if the
// cluster has eight nodes or more when it first uses a partitioned map. Minimum: 8. Maximum: 32.
// Set the same value on all nodes. The first node that uses a partitioned map fixes the value for
// the life of the cluster.
//
// Set 32 if the cluster begins small, and may grow beyond eight nodes. A node holds only whole
// copies, so 8 partitions with two copies can use the memory of at most 16 nodes. With more
// partitions, a write costs more processor time.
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

// WithPartitionedMemoryPercent sets the share of this node's memory budget for partitioned maps, in
// percent. Default: 50. It takes effect when the cluster first uses a partitioned map. From then
// on, the maps of [OpenMap] have less memory, so they may evict entries. Until then, they have the
// whole budget. With 100, the replicated maps keep 1 MiB.
func WithPartitionedMemoryPercent(percent float64) Option {
	return option(func(s *config.Config) error {
		if !(percent > 0 && percent <= 100) || math.IsNaN(percent) {
			return errs.Invalidf("WithPartitionedMemoryPercent(%v): it must be more than 0, and at most 100", percent)
		}
		s.Partitions.Percent = percent
		return nil
	})
}

// WithZone names the place of this node, for example its availability zone. Default: all nodes are
// in one zone. Maximum: 64 bytes.
//
// imdgo spreads the voters over as many zones as possible, see [WithMaxVoters]. With nodes in three
// zones, writes go on after the loss of one. imdgo also puts the copies of a partition into
// different zones, as long as that keeps the nodes evenly loaded. Partitioned maps survive the
// outage of a zone under two conditions: all zones have equally many nodes, and there are at least
// as many zones as copies.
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
