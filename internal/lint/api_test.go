package lint

import (
	"context"
	"crypto/tls"
	"fmt"
	"go/ast"
	"iter"
	"log/slog"
	"net/http"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/admin"
	"github.com/inelpandzic/imdgo/monitor"
)

// The public names with their types. If one of these lines does not compile, programs of users do
// not compile either.
var _ func(...imdgo.Option) (*imdgo.Cache, error) = imdgo.New

//lint:ignore SA1019 programs for the original imdgo use this name
var _ imdgo.Option = &imdgo.Config{Members: []string(nil), LogLevel: "", Logger: hclog.Logger(nil)}

//lint:ignore SA1019 programs for the original imdgo use this name
var _ *imdgo.Store = (*imdgo.Cache)(nil)

var _ func(...string) imdgo.Option = imdgo.WithMembers
var _ func(string) imdgo.Option = imdgo.WithBindAddr
var _ func(string) imdgo.Option = imdgo.WithAdvertiseAddr
var _ func(string) imdgo.Option = imdgo.WithClusterName
var _ func(string) imdgo.Option = imdgo.WithDataDir
var _ func() imdgo.Option = imdgo.WithOldEntries
var _ func(float64) imdgo.Option = imdgo.WithMemoryPercent
var _ func(int64) imdgo.Option = imdgo.WithMemoryLimit
var _ func(time.Duration) imdgo.Option = imdgo.WithDefaultTTL
var _ func(time.Duration) imdgo.Option = imdgo.WithTimeout
var _ func(*slog.Logger) imdgo.Option = imdgo.WithLogger
var _ func(int) imdgo.Option = imdgo.WithMaxValueSize
var _ func(*tls.Config) imdgo.Option = imdgo.WithTLS
var _ func(...string) imdgo.Option = imdgo.WithSecret
var _ func() imdgo.Option = imdgo.WithoutTLS
var _ func(imdgo.Network) imdgo.Option = imdgo.WithNetwork
var _ func(imdgo.Clock) imdgo.Option = imdgo.WithClock
var _ interface{ Now() time.Time } = imdgo.Clock(nil)
var _ interface{ Elapsed() time.Duration } = imdgo.Clock(nil)

var _ func(*imdgo.Cache, context.Context) error = (*imdgo.Cache).Ready
var _ func(*imdgo.Cache) error = (*imdgo.Cache).Readable
var _ func(*imdgo.Cache, string) (any, bool) = (*imdgo.Cache).Get
var _ func(*imdgo.Cache, string, any, ...imdgo.WriteOption) error = (*imdgo.Cache).Set
var _ func(*imdgo.Cache, string) error = (*imdgo.Cache).Delete
var _ func(*imdgo.Cache) int = (*imdgo.Cache).Count
var _ func(*imdgo.Cache) imdgo.Stats = (*imdgo.Cache).Stats
var _ func(*imdgo.Cache) (index, hash uint64) = (*imdgo.Cache).StateHash
var _ func(*imdgo.Cache, context.Context) error = (*imdgo.Cache).Leave
var _ func(*imdgo.Cache) error = (*imdgo.Cache).Close
var _ func(*imdgo.Cache, string, ...imdgo.MapOption) (*aMap, error) = imdgo.OpenMap[string, int]
var _ func(*aMap, string) (int, bool) = (*aMap).Get
var _ func(*aMap, context.Context, string, ...imdgo.ReadOption) (imdgo.Entry[int], error) = (*aMap).Read
var _ func(*aMap, context.Context, string, aLoad, ...imdgo.WriteOption) (int, error) = (*aMap).GetOrLoad
var _ func(*aMap, context.Context, []string, func(context.Context, []string) (map[string]int, error),
	...imdgo.WriteOption) (map[string]int, error) = (*aMap).GetOrLoadMany
var _ func(*aMap, context.Context, string, func(int, bool) (int, error),
	...imdgo.WriteOption) (int, error) = (*aMap).Update
var _ func(*aMap, context.Context, string, int, ...imdgo.WriteOption) (int, error) = (*aMap).Increment
var _ func(*aMap, context.Context, ...string) iter.Seq2[[]imdgo.Change[string, int], error] = (*aMap).Watch
var _ = imdgo.Change[string, int]{Kind: imdgo.ChangeKind(0), Key: "", Value: 0, Version: imdgo.Version(0)}
var _ = []fmt.Stringer{imdgo.EntrySet, imdgo.EntryDeleted, imdgo.EntryExpired, imdgo.EntryEvicted}
var _ = []imdgo.MapOption{imdgo.MaxIdle(time.Hour), imdgo.RefreshAfter(time.Hour)}
var _ error = imdgo.DeleteEntry
var _ func(*aMap, context.Context, string, int, ...imdgo.WriteOption) error = (*aMap).Set
var _ func(*aMap, context.Context, map[string]int, ...imdgo.WriteOption) error = (*aMap).SetMany
var _ func(*aMap, context.Context, string, int, ...imdgo.WriteOption) (imdgo.Version, bool, error) = (*aMap).SetIfAbsent
var _ func(*aMap, context.Context, string, imdgo.Version, int, ...imdgo.WriteOption) (imdgo.Version, bool,
	error) = (*aMap).SetIfVersion
var _ func(*aMap, context.Context, string, imdgo.Version) (bool, error) = (*aMap).DeleteIfVersion
var _ func(*aMap, context.Context, ...string) error = (*aMap).Delete
var _ func(*aMap, context.Context, string, time.Duration) (bool, error) = (*aMap).Expire
var _ func(*aMap, context.Context, string) (bool, error) = (*aMap).Persist
var _ func(*aMap, ...string) map[string]int = (*aMap).GetMany
var _ func(*aMap, string) (time.Duration, bool) = (*aMap).TTL
var _ func(*aMap) iter.Seq2[string, int] = (*aMap).All
var _ func(*aMap, context.Context, ...imdgo.ReadOption) iter.Seq2[imdgo.Item[string, int], error] = (*aMap).Snapshot
var _ func(*imdgo.Cache) imdgo.Token = (*imdgo.Cache).Token
var _ func(string) (imdgo.Token, error) = imdgo.ParseToken
var _ func(imdgo.Token) imdgo.ReadOption = imdgo.After
var _ = []imdgo.ReadOption{imdgo.Local, imdgo.MaxStaleness(time.Second)}
var _ = []imdgo.MapOption{imdgo.Linearizable, imdgo.MaxStaleness(time.Second)}
var _ = imdgo.Item[string, int]{Key: "", Value: 0}
var _ func(*aMap) int = (*aMap).Len
var _ func(*aMap, context.Context) error = (*aMap).Clear

var _ = imdgo.Entry[int]{Value: int(0), Version: imdgo.Version(0), ExpiresAt: time.Time{}}
var _ = imdgo.Stats{
	NodeID:             "",
	Role:               monitor.Role(0),
	Leader:             "",
	Term:               uint64(0),
	AppliedIndex:       uint64(0),
	Entries:            int(0),
	AccountedBytes:     int64(0),
	BudgetBytes:        int64(0),
	BudgetOf:           "",
	WithoutDataDir:     "",
	LogBytes:           int64(0),
	DecodedBytes:       int64(0),
	Hits:               uint64(0),
	Misses:             uint64(0),
	Evictions:          uint64(0),
	Expirations:        uint64(0),
	FailedStores:       uint64(0),
	RefusedConnections: uint64(0),
}
var _ = []imdgo.EvictionPolicy{imdgo.S3FIFO, imdgo.LRU, imdgo.NoEviction}

var _ uint64 = uint64(imdgo.Version(0))
var _ time.Duration = time.Duration(imdgo.TTL(0))
var _ int = int(imdgo.MaxEntries(0))
var _ int64 = int64(imdgo.MaxBytes(0))

var _ = []imdgo.WriteOption{imdgo.TTL(0)}
var _ = []imdgo.ReadOption{imdgo.Local, imdgo.Linearizable}
var _ = []imdgo.MapOption{imdgo.TTL(0), imdgo.Local, imdgo.Linearizable, imdgo.MaxEntries(0), imdgo.MaxBytes(0)}

var _ = []error{imdgo.ErrNotFound, imdgo.ErrClosed, imdgo.ErrNoLeader, imdgo.ErrTimeout, imdgo.ErrUnknownOutcome,
	imdgo.ErrTooLarge,
	imdgo.ErrFull, imdgo.ErrMapMismatch, imdgo.ErrRemoved, imdgo.ErrStale, imdgo.ErrDiverged, imdgo.ErrInvalid}

type (
	aMap      = imdgo.Map[string, int]
	aPartMap  = imdgo.Partitioned[string, int]
	aVersion  = imdgo.Version
	aWriteOpt = imdgo.WriteOption
	aLoad     = func(context.Context, string) (int, error)
)

// The public names of partitioned maps.
var _ func(int) imdgo.Option = imdgo.WithCopies
var _ func(int) imdgo.Option = imdgo.WithPartitions
var _ func(float64) imdgo.Option = imdgo.WithPartitionedPercent
var _ func(string) imdgo.Option = imdgo.WithZone

var _ func(*imdgo.Cache, string, ...imdgo.MapOption) (*aPartMap, error) = imdgo.OpenPartitioned[string, int]
var _ func(*aPartMap, context.Context, string) (int, error) = (*aPartMap).Get
var _ func(*aPartMap, context.Context, ...string) (map[string]int, error) = (*aPartMap).GetMany
var _ func(*aPartMap, context.Context, string, ...imdgo.ReadOption) (imdgo.Entry[int], error) = (*aPartMap).Read
var _ func(*aPartMap, context.Context, string) (time.Duration, error) = (*aPartMap).TTL
var _ func(*aPartMap, context.Context, string, aLoad, ...imdgo.WriteOption) (int, error) = (*aPartMap).GetOrLoad
var _ func(*aPartMap, context.Context, []string, func(context.Context, []string) (map[string]int, error),
	...imdgo.WriteOption) (map[string]int, error) = (*aPartMap).GetOrLoadMany
var _ func(*aPartMap, context.Context, string, func(int, bool) (int, error),
	...imdgo.WriteOption) (int, error) = (*aPartMap).Update
var _ func(*aPartMap, context.Context, string, int, ...imdgo.WriteOption) (int, error) = (*aPartMap).Increment
var _ func(*aPartMap, context.Context, string, int, ...aWriteOpt) error = (*aPartMap).Set
var _ func(*aPartMap, context.Context, map[string]int, ...aWriteOpt) error = (*aPartMap).SetMany
var _ func(*aPartMap, context.Context, string, int, ...aWriteOpt) (aVersion, bool, error) = (*aPartMap).SetIfAbsent
var _ func(*aPartMap, context.Context, string, aVersion, int, ...aWriteOpt) (aVersion, bool,
	error) = (*aPartMap).SetIfVersion
var _ func(*aPartMap, context.Context, ...string) error = (*aPartMap).Delete
var _ func(*aPartMap, context.Context, string, aVersion) (bool, error) = (*aPartMap).DeleteIfVersion
var _ func(*aPartMap, context.Context, string, time.Duration) (bool, error) = (*aPartMap).Expire
var _ func(*aPartMap, context.Context, string) (bool, error) = (*aPartMap).Persist
var _ func(*aPartMap, context.Context) iter.Seq2[imdgo.Item[string, int], error] = (*aPartMap).All
var _ func(*aPartMap, context.Context) (int, error) = (*aPartMap).Len
var _ func(*aPartMap, context.Context) error = (*aPartMap).Clear

var _ interface{ PartitionKey() string } = imdgo.PartitionKeyer(nil)
var _ interface{ Unwrap() []error } = &imdgo.PartialError[string]{
	Failed:     map[string]error(nil),
	Partitions: map[int]error(nil),
}

// What an operator sees of the cluster, and can change.
var _ func(*imdgo.Cache) *imdgo.Cluster = (*imdgo.Cache).Cluster
var _ func(*imdgo.Cluster) []monitor.Member = (*imdgo.Cluster).Members
var _ func(*imdgo.Cluster) []monitor.Problem = (*imdgo.Cluster).Problems
var _ func(*imdgo.Cluster) []monitor.Map = (*imdgo.Cluster).Maps
var _ func(*imdgo.Cluster) []monitor.Partition = (*imdgo.Cluster).Partitions
var _ func(*imdgo.Cluster, context.Context, uint64) iter.Seq[monitor.Event] = (*imdgo.Cluster).Events
var _ func(*imdgo.Cluster) []monitor.Metric = (*imdgo.Cluster).Metrics
var _ func(*imdgo.Cluster, context.Context) ([]monitor.Replica, error) = (*imdgo.Cluster).Verify
var _ func(*imdgo.Cluster, context.Context, string, ...imdgo.MapOption) error = (*imdgo.Cluster).Configure
var _ func(*imdgo.Cluster, context.Context, string) error = (*imdgo.Cluster).Drop
var _ func(*imdgo.Cluster, context.Context, string) error = (*imdgo.Cluster).Drain
var _ func(*imdgo.Cluster, context.Context, string) error = (*imdgo.Cluster).Remove
var _ func(*imdgo.Cluster, context.Context, string) error = (*imdgo.Cluster).TransferLeadership
var _ func(*imdgo.Cluster, context.Context) error = (*imdgo.Cluster).Recover

var _ = monitor.Member{
	NodeID:         "",
	Address:        "",
	Role:           monitor.Role(0),
	LastSeen:       time.Time{},
	Lag:            time.Duration(0),
	LagEntries:     uint64(0),
	BudgetBytes:    int64(0),
	Version:        "",
	Error:          "",
	AccountedBytes: int64(0),
	ClockOffset:    time.Duration(0),
	Needed:         "",
}
var _ = []monitor.Role{monitor.RoleJoining, monitor.RoleFollower, monitor.RoleCandidate, monitor.RoleLeader,
	monitor.RoleNonVoter, monitor.RoleClosed}
var _ = []fmt.Stringer{monitor.Role(0), monitor.MetricType(0)}
var _ = monitor.Problem{Name: "", NodeID: "", Text: "", Severe: false}
var _ = monitor.Map{
	Name:        "",
	Keys:        "",
	Values:      "",
	Partitioned: false,
	Entries:     int(0),
	Bytes:       int64(0),
	TTL:         time.Duration(0),
	MaxEntries:  int(0),
	MaxBytes:    int64(0),
	Policy:      "",
	Hits:        uint64(0),
	Misses:      uint64(0),
	Evictions:   uint64(0),
	Expirations: uint64(0),
}
var _ = monitor.Partition{
	Number:  int(0),
	Leader:  "",
	Copies:  []string(nil),
	Wanted:  int(0),
	Entries: int(0),
	Bytes:   int64(0),
	Lost:    int(0),
	LostAt:  time.Time{},
}
var _ = monitor.Replica{NodeID: "", Partition: int(0), Index: uint64(0), Hash: uint64(0)}
var _ = monitor.Event{
	Number:  uint64(0),
	NodeID:  "",
	Time:    time.Time{},
	Level:   slog.Level(0),
	Name:    "",
	Text:    "",
	Details: map[string]string(nil),
}
var _ = monitor.Metric{Name: "", Help: "", Type: monitor.Gauge, Samples: []monitor.Sample(nil)}
var _ = monitor.Sample{Labels: []monitor.Label(nil), Value: float64(0), Buckets: []monitor.Bucket(nil)}
var _ = []monitor.MetricType{monitor.Gauge, monitor.Counter, monitor.Histogram}
var _ = monitor.Label{Name: "", Value: ""}
var _ = monitor.Bucket{UpperBound: float64(0), Count: uint64(0)}

var _ func(*imdgo.Cache, ...admin.Option) http.Handler = admin.Handler
var _ func(context.Context, *imdgo.Cache, string, ...admin.Option) error = admin.Serve
var _ func(context.Context, *imdgo.Cache, string, *tls.Config, ...admin.Option) error = admin.ServeTLS
var _ func(string) admin.Option = admin.WithTokens
var _ func(...string) admin.Option = admin.WithHosts
var _, _ func() admin.Option = admin.ReadOnly, admin.HideValues

const _ uint8 = uint8(imdgo.Linearizable - imdgo.Local) // stronger guarantees have larger numbers

// One map for each type of keys.
type (
	namedString string
	namedInt    int
)

var (
	_ = imdgo.OpenMap[namedString, int]
	_ = imdgo.OpenMap[namedInt, int]
	_ = imdgo.OpenMap[int32, int]
	_ = imdgo.OpenMap[int64, int]
	_ = imdgo.OpenMap[uint, int]
	_ = imdgo.OpenMap[uint32, int]
	_ = imdgo.OpenMap[uint64, int]
	_ = imdgo.OpenMap[[16]byte, int]
)

// TestErrorsNameThePackage checks that all errors begin with the name of the package, and differ.
func TestErrorsNameThePackage(t *testing.T) {
	all := []error{imdgo.ErrNotFound, imdgo.ErrClosed, imdgo.ErrNoLeader, imdgo.ErrTimeout, imdgo.ErrUnknownOutcome,
		imdgo.ErrTooLarge,
		imdgo.ErrFull, imdgo.ErrMapMismatch, imdgo.ErrRemoved, imdgo.ErrStale, imdgo.ErrInvalid, imdgo.ErrOldMember}
	texts := make(map[string]bool)
	for _, err := range all {
		text := err.Error()
		if !strings.HasPrefix(text, "imdgo: ") || texts[text] {
			t.Errorf("error %q", text)
		}
		texts[text] = true
	}
}

// TestPublicSignaturesHaveNoInternalTypes checks that users can name every type in the API.
func TestPublicSignaturesHaveNoInternalTypes(t *testing.T) {
	for dir, known := range map[string]string{".": "\nfunc New(", "./monitor": "\ntype Member struct"} {
		cmd := exec.Command("go", "doc", "-all", dir)
		cmd.Dir = root
		out, err := cmd.Output()
		if err != nil {
			t.Fatal(err)
		}
		if !strings.Contains(string(out), known) {
			t.Fatalf("go doc does not show the public API:\n%s", out)
		}
		for line := range strings.Lines(string(out)) {
			signature := strings.HasPrefix(line, "func ") || strings.HasPrefix(line, "type ")
			for _, internal := range []string{"command.", "node.", "wire.", "fsm.", "forward.", "value.", "manage."} {
				if signature && strings.Contains(line, internal) {
					t.Errorf("an internal type in the public API: %s", line)
				}
			}
		}
	}
}

// maxNames is the maximum number of exported constants, functions, types and variables in package
// imdgo. A reader must find New, OpenMap, Get and Set among them.
const maxNames = 85

func TestPublicAPIStaysSmall(t *testing.T) {
	_, ours := listed(t)
	_, files := parsed(t, ours["."])
	var names []string
	add := func(id *ast.Ident) {
		if id.IsExported() {
			names = append(names, id.Name)
		}
	}
	for _, f := range files {
		for _, d := range f.Decls {
			if fn, ok := d.(*ast.FuncDecl); ok && fn.Recv == nil {
				add(fn.Name)
			}
			g, _ := d.(*ast.GenDecl)
			if g == nil {
				continue
			}
			for _, s := range g.Specs {
				switch s := s.(type) {
				case *ast.TypeSpec:
					add(s.Name)
				case *ast.ValueSpec:
					for _, id := range s.Names {
						add(id)
					}
				}
			}
		}
	}
	if len(names) > maxNames || len(names) < maxNames/2 {
		t.Errorf("package imdgo exports %d names, and the maximum is %d: %q", len(names), maxNames, names)
	}
}
