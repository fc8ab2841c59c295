package imdgo

import (
	"cmp"
	"context"
	"crypto/tls"
	"net"
	"net/netip"
	"strings"
	"sync"
	"time"

	"github.com/inelpandzic/imdgo/internal/config"
	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/membership/discovery"
	"github.com/inelpandzic/imdgo/internal/partition"
	"github.com/inelpandzic/imdgo/internal/transport"
)

// DefaultPort is the port of an address that does not specify one.
const DefaultPort = discovery.DefaultPort

// WithMembers lists the addresses of the nodes that form the cluster, called seeds. Pass the same list to all
// nodes, which can then start in any order. An address is host or host:port, where host is a name or an IP
// address and the port defaults to 6701. Empty addresses and surrounding spaces are ignored.
//
//	imdgo.WithMembers("app1", "app2", "app3:7000")
//
// Each node finds itself in the list by its IP address, or by its host name if the names do not resolve yet.
// If its listed address is not on a local interface, as behind NAT, also pass that address to
// [WithAdvertiseAddr].
//
// If the addresses are dynamic, as in Kubernetes, use DNS discovery, which requires [WithBootstrapQuorum].
// "dns:host:port" stands for every IP address of host, as with a headless service. "srv:name" stands for
// every target of an SRV record. The names need not resolve when New is called.
//
// Nodes outside the list can join with the same list, and their own address in [WithBindAddr]. They hold all
// entries, and can read and write. With three or more seeds, they never become voters, so losing them does
// not affect the quorum.
//
// Without members, the cache is a single node, and opens no port unless WithBindAddr is set. New logs a
// warning if the list is given but empty.
//
// To change the list of a running cluster, change one address per deployment; see docs/configuration.md.
func WithMembers(addrs ...string) Option {
	list, err := discovery.ParseList(addrs)
	return option(func(s *config.Config) error {
		if err != nil {
			return errs.Invalidf("%w", err)
		}
		if len(list) > 0 || s.Members == nil {
			s.Members = list
		}
		return nil
	})
}

// WithClientMode lets a command or a job invalidate entries without joining the cluster. Pass the service's
// [WithMembers], secret or certificates, and cluster name; one reachable member is enough. A client opens no port,
// holds no entries, and need not be closed. It ignores the options for ports, memory and data directories.
//
// Invalidate, InvalidateAll, InvalidateTags, Delete and Clear return nil once the cluster has applied them. They try
// until ctx is done, or for [WithTimeout]. Nothing retries them later: after an error, or if the client dies between
// its commit and the call, the old value may stay until its TTL. A wrong secret returns [ErrRejected], and a wrong key
// type [ErrMapMismatch]. [Cache.WaitReady] checks that a member accepts the client.
//
// GetOrLoad calls its function, and caches nothing. Other calls that can fail return [ErrClientMode]. [Map.Get] always
// misses, so never consult a deny list, such as a map of revoked tokens, in a client.
func WithClientMode() Option {
	return option(func(s *config.Config) error {
		s.IsClient = true
		return nil
	})
}

// WithBindAddr sets the host:port on which this node listens. The default is its address in
// [WithMembers]. An empty host or 0.0.0.0 listens on all interfaces, and port 0 selects a free
// port. Other nodes still dial the listed address. Nodes with different ports can share a machine.
//
// Without WithMembers, the node bootstraps a new cluster, which others join by listing its address. It first
// waits a few seconds in case an existing cluster contacts it, unless the port is 0.
func WithBindAddr(addr string) Option {
	addr = strings.Clone(strings.TrimSpace(addr))
	return option(func(s *config.Config) error {
		s.Bind = cmp.Or(addr, s.Bind)
		return nil
	})
}

// WithAdvertiseAddr sets the host:port that other nodes dial. The default is this node's address in
// [WithMembers], or else its bind address. If the node is listed in WithMembers, addr must match
// its entry.
func WithAdvertiseAddr(addr string) Option {
	addr = strings.Clone(strings.TrimSpace(addr))
	return option(func(s *config.Config) error {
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

// WithBootstrapQuorum sets how many nodes must agree to bootstrap a cluster, or to resume one that has lost
// its quorum. It is required with DNS discovery, and rarely needed otherwise; see [WithMembers]. Use the same
// value on all nodes.
//
// With DNS discovery, choose a majority of the minimum number of nodes: 2 for an autoscaler with 3 to 30
// pods. The nodes that agree must also be a majority of those that DNS returns. docs/design/failures.md lists
// the cases in which two clusters can still form; they merge when they meet. A value above half of the
// maximum also protects against incomplete DNS responses, but no cluster forms while fewer than n nodes run.
//
// Voters are then chosen from the nodes in the DNS response. Other nodes, such as new pods and jobs, vote only
// to make up max(3, 2n-1) live voters. For one or two nodes, see docs/kubernetes.md.
//
// With a static list, n must be more than half of its length, and at most all of it. The option can only
// raise the default, which is already safe. Unless you set [WithMaxVoters], that is a majority of the list,
// or all but two of seven or more addresses.
func WithBootstrapQuorum(n int) Option {
	return option(func(s *config.Config) error {
		if n < 1 {
			return errs.Invalidf("WithBootstrapQuorum(%d): must be at least 1", n)
		}
		s.Membership.BootstrapQuorum = n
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
// If r also implements the LookupCNAME method of [*net.Resolver], it is used to fully qualify "dns:"
// names, which distinguishes services with the same short name, such as staging and production.
func WithResolver(r Resolver) Option {
	return option(func(s *config.Config) error {
		if r == nil {
			return errs.Invalidf("WithResolver: resolver is nil")
		}
		s.Resolver = r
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
// default name can be renamed: restart its nodes without waiting for [Cache.WaitReady]. Writes pause
// until a majority of the voters uses the new name, and without data directories, all entries are lost.
func WithClusterName(name string) Option {
	name = strings.Clone(strings.TrimSpace(name))
	return option(func(s *config.Config) error {
		if err := transport.CheckClusterName(name); err != nil {
			return errs.Invalidf("%w", err)
		}
		s.Cluster = cmp.Or(name, s.Cluster)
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
// same time.
func WithMaxVoters(n int) Option {
	return option(func(s *config.Config) error {
		if n < 1 {
			return errs.Invalidf("WithMaxVoters(%d): must be at least 1", n)
		}
		s.Membership.MaxVoters = n
		return nil
	})
}

// WithDeadMemberTimeout sets how long a member may be unreachable before the leader removes it. The
// default is 1 minute, or 15 minutes with a data directory; 0 means never. If the nodes disagree,
// the leader's value applies. Until a crashed member is removed or restarts, [Map.GetOrLoad] reloads
// the keys in use every minute.
//
// Regardless of this timeout, a dead voter is demoted within seconds if another member can replace
// it. Otherwise it counts as a missing voter until it is removed. The leader removes one member at
// a time, and only while it has a quorum. A removed node that comes back rejoins automatically.
//
// # Without a quorum
//
// After the timeout, a cluster without a quorum stops waiting for unreachable voters, unless they
// could be a quorum behind a network partition, or DNS still lists them; see docs/design/failures.md.
// With DNS and no data directories, it does not wait if half of the voters refuse connections.
//
// The entries survive if at least half of the voters are still running. Otherwise the cluster
// restarts empty, unless [Cluster.Recover] was called first. With data directories, this timeout
// never empties it: it waits for the voters or for Recover.
func WithDeadMemberTimeout(d time.Duration) Option {
	return option(func(s *config.Config) error {
		if d < 0 {
			return errs.Invalidf("WithDeadMemberTimeout(%v): must not be negative", d)
		}
		s.Membership.DeadTimeout = d
		return nil
	})
}

const maxZone = 64

// WithZone sets this node's failure domain, such as its availability zone. The name is at most 64
// bytes long. By default, all nodes are in one zone.
//
// Voters are spread over as many zones as possible, so with three zones, writes survive the loss of
// one. The replicas of a partition are placed in different zones, as far as that keeps the load
// balanced. Partitioned maps survive the loss of a zone if all zones contain the same number of nodes,
// and there are at least as many zones as replicas.
func WithZone(name string) Option {
	name = strings.Clone(name)
	return option(func(s *config.Config) error {
		if len(name) > maxZone {
			return errs.Invalidf("WithZone(%q…): name is too long: %d bytes (max %d)", name[:maxZone],
				len(name), maxZone)
		}
		s.Partitions.Zone = name
		return nil
	})
}

// WithSecret authenticates and encrypts all connections between nodes with a shared secret, using
// TLS 1.3. It needs no certificates, and does not depend on clocks. Pass the same secret to all
// nodes:
//
//	imdgo.WithSecret(os.Getenv("CACHE_SECRET"))
//
// Generate one with "openssl rand -hex 32". It must contain at least 32 characters, 8 of them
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
// WithSecret(new, old), and another with WithSecret(new). Empty secrets are ignored if at least one
// is not empty, so a program can always pass os.Getenv("CACHE_OLD_SECRET") as well.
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
			given = append(given, strings.Clone(secret))
		}
	}
	// Deriving a key takes 50 ms of CPU time, so nodes in one process share the result.
	derived := sync.OnceValues(func() (*transport.TLS, error) { return transport.NewSecret(given...) })
	return option(func(s *config.Config) error {
		s.Security.EmptySecret = len(given) == 0
		if s.Security.EmptySecret {
			return nil
		}
		secure, err := derived()
		if err != nil {
			return errs.Invalidf("%w", err)
		}
		return s.Security.Choose("WithSecret", secure.Clone())
	})
}

// WithTLS authenticates and encrypts all connections between nodes with mutual TLS 1.3. Use it if your
// organization has a CA; [WithSecret] offers the same protection without certificates. Set it on all nodes,
// because a node with TLS and one without reject each other.
//
// c must set RootCAs to the CA that signs the nodes' certificates, and Certificates to this node's
// certificate. New copies c, and rejects a configuration that does not verify peers, such as one with
// InsecureSkipVerify.
//
// A node's certificate must be valid for its name. That is ServerName if set, and otherwise the node's host
// in the list of members, or the host of [WithAdvertiseAddr] if it is not listed. Set ClientCAs if a CA other
// than RootCAs signs the nodes' client certificates. The names in those certificates are not checked.
//
// To replace certificates without a restart, set both GetCertificate and GetClientCertificate, because nodes
// dial each other in both directions. They are called for each new connection. GetConfigForClient is also
// supported.
//
// A failed handshake is logged at most once a minute per address, and counted in [Stats]. See
// docs/security.md for how to create and rotate certificates.
func WithTLS(c *tls.Config) Option {
	return option(func(s *config.Config) error {
		secure, err := transport.NewTLS(c)
		if err != nil {
			return errs.Invalidf("%w", err)
		}
		return s.Security.Choose("WithTLS", secure)
	})
}

// WithInsecure disables both encryption and authentication, so anyone who can reach the port can
// read and modify the cache. Use it only on a network that isolates the port from all other
// programs.
func WithInsecure() Option {
	return option(func(s *config.Config) error { return s.Security.Choose("WithInsecure", nil) })
}

// WithReplicationFactor sets the number of replicas of each partition, from 1 to 5. The default is
// 2. Use the same value on all nodes: the first node to use a partitioned map fixes it for the
// cluster's lifetime.
//
// With two replicas, an acknowledged write survives the loss of any node. With three, it also
// survives the loss of a second node before the first replica is rebuilt, provided that the leader has
// reacted to the first. With one, a node's partitions are lost with it.
func WithReplicationFactor(n int) Option {
	return option(func(s *config.Config) error {
		if n < 1 || n > partition.MaxReplicationFactor {
			return errs.Invalidf("WithReplicationFactor(%d): must be between 1 and %d", n,
				partition.MaxReplicationFactor)
		}
		s.Partitions.Shape.ReplicationFactor = n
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
		if n < partition.MinCount || n > partition.MaxCount {
			return errs.Invalidf("WithPartitionCount(%d): must be between %d and %d", n,
				partition.MinCount, partition.MaxCount)
		}
		s.Partitions.Shape.Count = n
		return nil
	})
}

// WithPartitionedMemoryPercent sets the percentage of this node's memory budget that partitioned maps
// get when replicated maps are full too. It must be greater than 0 and at most 100. The default is
// 50; at 100, replicated maps still keep 1 MiB.
//
// Each kind of map borrows the memory that the other leaves free, and evicts entries to return it.
// Entries with [NoEviction] never borrow, and the largest write of each kind follows from its own
// share. The option has no effect until the cluster first uses a partitioned map.
func WithPartitionedMemoryPercent(percent float64) Option {
	return option(func(s *config.Config) error {
		if !(percent > 0 && percent <= 100) { // also rejects NaN
			return errs.Invalidf("WithPartitionedMemoryPercent(%v): must be greater than 0 and at most 100", percent)
		}
		s.Partitions.Percent = percent
		return nil
	})
}
