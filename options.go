package imdgo

import (
	"context"
	"log/slog"
	"net"
	"runtime"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/inelpandzic/imdgo/internal/clock"
	"github.com/inelpandzic/imdgo/internal/membership/discovery"
	"github.com/inelpandzic/imdgo/internal/raft/logstore"
)

// DefaultPort is the port of addresses without a port.
const DefaultPort = discovery.DefaultPort

// maxMaxValueSize is the largest value for [WithMaxValueSize], in bytes. A value is one entry of
// Raft's log, and all other writes wait while it travels.
const maxMaxValueSize = 16 << 20

// Option configures a [Cache]. A [*Config] is an Option as well. Passing "" to an option is like
// omitting the option, so you can pass the result of os.Getenv.
type Option interface{ apply(*settings) error }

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

func (c *Config) apply(s *settings) error {
	if c == nil {
		return invalid("a nil *Config")
	}
	s.protection.optional = true
	if c.Members != nil {
		if err := WithMembers(c.Members...).apply(s); err != nil {
			return err
		}
	}
	if c.LogLevel != "" {
		if s.logLevel = hclog.LevelFromString(c.LogLevel); s.logLevel == hclog.NoLevel {
			return invalid("log level %q: it must be one of trace, debug, info, warn, error, off", c.LogLevel)
		}
	}
	if c.Logger != nil {
		s.logger = c.Logger
	}
	return nil
}

type option func(*settings) error

func (o option) apply(s *settings) error { return o(s) }

// settings are the values of all options.
type settings struct {
	members    []string // nil if the user has given no list, which may be empty
	cluster    string   // its name
	bind       string
	advertise  string
	defaultTTL time.Duration
	timeout    time.Duration
	maxValue   int
	membership membershipSettings
	dataDir    string
	logLevel   hclog.Level // NoLevel unless Config.LogLevel is set
	logger     hclog.Logger
	network    Network
	resolver   Resolver
	clock      Clock
	protection protection
	memory     budgetSettings
	partitions partitionSettings

	misfit  func() string // returns the reason why the memory budget may not hold, "" if it should
	exposed bool          // other machines can reach the port, and nothing protects it
}

// newSettings applies the options to the defaults.
func newSettings(opts []Option) (*settings, error) {
	s := &settings{
		timeout:    10 * time.Second,
		maxValue:   1 << 20,
		membership: defaultMembership,
		partitions: defaultPartitions,
		clock:      clock.Default(),
		misfit:     func() string { return "" },
	}
	for _, o := range opts {
		if o == nil {
			return nil, invalid("a nil Option")
		}
		if err := o.apply(s); err != nil {
			return nil, err
		}
	}
	if m := s.memory; m.percent != 0 && m.bytes != 0 {
		return nil, invalid("both WithMemoryPercent(%v) and WithMemoryBytes(%d) are set: use one of them",
			m.percent, m.bytes)
	}
	if err := s.membership.check(s.members); err != nil {
		return nil, err
	}
	if err := s.protection.check(s.members); err != nil {
		return nil, err
	}
	if s.logger == nil && s.logLevel == hclog.NoLevel {
		s.logger = hclogFromSlog(nil)
	} else if s.logger == nil {
		s.logger = hclog.New(&hclog.LoggerOptions{Name: "imdgo", Level: s.logLevel})
	}
	return s, nil
}

// WithDataDir keeps the cache on disk as well. If all nodes stop or crash at the same time, the
// cache then keeps every acknowledged write. Entries also expire while the nodes are down. Give a
// data directory to all nodes or to none. Otherwise each node logs a warning, and [Stats] names a
// node without a directory. Each node needs its own directory, on a disk of its own machine. New
// creates the directory if it does not exist.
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
	return option(func(s *settings) error {
		if dir == "" {
			return nil
		}
		if !logstore.DurableSupported {
			return invalid("data directory %q: raft-boltdb does not support %s: remove WithDataDir to keep the "+
				"cache in memory", dir, runtime.GOARCH)
		}
		s.dataDir = dir
		return nil
	})
}

// WithDefaultTTL sets the TTL of entries that this node writes, if neither the write nor the map
// has a TTL. Default: 0, which means no deadline.
func WithDefaultTTL(d time.Duration) Option {
	return option(func(s *settings) error {
		if d < 0 {
			return invalid("default TTL %v: it must not be negative", d)
		}
		s.defaultTTL = d
		return nil
	})
}

// WithTimeout sets the limit for calls without a context, and for calls whose context has no
// deadline. Default: 10 s.
func WithTimeout(d time.Duration) Option {
	return option(func(s *settings) error {
		if d <= 0 {
			return invalid("timeout %v: it must be positive", d)
		}
		s.timeout = d
		return nil
	})
}

// WithMaxValueSize sets the maximum size of an encoded value that this node writes, in bytes.
// Default: 1 MiB. Maximum: 16 MiB. The smallest memory budget of all nodes may set a lower maximum,
// see [Map.SetMany].
func WithMaxValueSize(bytes int) Option {
	return option(func(s *settings) error {
		if bytes <= 0 || bytes > maxMaxValueSize {
			return invalid("maximum value size of %d bytes: it must be between 1 and %d", bytes, maxMaxValueSize)
		}
		s.maxValue = bytes
		return nil
	})
}

// WithLogger sets the logger. Default: [slog.Default], even if the program calls [slog.SetDefault]
// after New. Until the program sets a default logger, only warnings and errors are logged, by default
// to standard error.
//
// The Raft library logs at the level Debug, except for disk errors.
func WithLogger(l *slog.Logger) Option {
	return option(func(s *settings) error {
		if l == nil {
			return invalid("a nil *slog.Logger")
		}
		s.logger = hclogFromSlog(l)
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
	return option(func(s *settings) error {
		if n == nil {
			return invalid("a nil Network")
		}
		s.network = n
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
	return option(func(s *settings) error {
		if c == nil {
			return invalid("a nil Clock")
		}
		s.clock = c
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
	return option(func(s *settings) error {
		if !(percent > 0 && percent <= 100) { // also refuses NaN
			return invalid("memory budget of %v %%: it must be more than 0 and at most 100 %%", percent)
		}
		s.memory.percent = percent
		return nil
	})
}

// WithMemoryBytes sets the memory budget in bytes. Do not combine it with [WithMemoryPercent]. See
// that option for what the budget covers. Minimum: 1 MiB.
func WithMemoryBytes(bytes int64) Option {
	return option(func(s *settings) error {
		if bytes < minMemory {
			return invalid("memory budget of %d bytes: the minimum is %d", bytes, minMemory)
		}
		s.memory.bytes = bytes
		return nil
	})
}
