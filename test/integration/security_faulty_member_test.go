package integration

import (
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"math"
	"math/rand/v2"
	"net"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	"github.com/vmihailenco/msgpack/v5"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
	"github.com/inelpandzic/imdgo/internal/encoding/value"
	"github.com/inelpandzic/imdgo/internal/membership"
	"github.com/inelpandzic/imdgo/internal/testutil/golden"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
	"github.com/inelpandzic/imdgo/snapshot"
)

// faultyMember impersonates a buggy member, or one from another release. It speaks the node protocol and
// sends well-formed messages with arbitrary values.
type faultyMember struct {
	*rpc.Pool
	*rand.Rand
	t        *testing.T
	name     string
	self     transport.Incarnation
	sequence uint64 // of the last forwarded operation
	// known is the state of the node under test after the last call of join, and joined is that node's
	// response to the join request.
	known  clusterState
	joined membership.JoinResponse
	// requests holds the recorded (golden) requests, by RPC kind and method name. They are the templates
	// for mutations.
	requests      map[rpc.Kind]map[string]golden.Request
	reportRequest map[string]any // fields of the recorded request for a report
}

// clusterState is a node's view of the cluster.
type clusterState struct {
	Cluster, Last, Term uint64
	Time, Budget        int64
}

// newFaultyMember starts a node that does not belong to a cluster yet.
func newFaultyMember(t *testing.T, network *imdgotest.Net, name string, seed uint64) *faultyMember {
	t.Helper()
	f := &faultyMember{Rand: rand.New(rand.NewPCG(seed, 0)), t: t, name: name + ":6701",
		self: transport.NewIncarnation()}
	f.requests = map[rpc.Kind]map[string]golden.Request{
		rpc.KindMembership: golden.Requests(t, "../../internal/membership"),
		rpc.KindPartition:  golden.Requests(t, "../../internal/partition"),
		rpc.KindLease:      golden.Requests(t, "../../internal/lease"),
	}
	b, err := os.ReadFile(golden.Path("../../internal/membership/health", "report-request.bin"))
	ok(t, err)
	ok(t, value.Unmarshal(b, len(b), &f.reportRequest))
	l, err := network.Node(name).Listen(f.name)
	ok(t, err)
	port := transport.Open(transport.Config{Network: network.Node(name), Listener: l,
		Logger:   hclog.NewNullLogger(),
		Identity: func() transport.Incarnation { return f.self },
		Serve: func(g transport.ConnInfo, nc net.Conn) {
			if g.Purpose == transport.PurposeTransfer {
				f.ServeTransfer(nc, g.Peer)
			} else {
				f.Serve(nc, g.Peer)
			}
		}})
	f.Pool = rpc.NewPool(rpc.Config{Addr: f.name, Self: f.self, MaxMemory: 64 << 20, Log: hclog.NewNullLogger(),
		Dial: func(ctx context.Context, addr string, transfer bool) (net.Conn, transport.Incarnation, error) {
			purpose := transport.PurposeRPC
			if transfer {
				purpose = transport.PurposeTransfer
			}
			nc, g, err := port.Dial(ctx, addr, purpose, f.self)
			return nc, g.Peer, err
		}})
	t.Cleanup(func() { f.Close(); _ = port.Close() })
	return f
}

// request returns a request body that contains only the given fields. It fails the test if the method lacks
// one of them.
func (f *faultyMember) request(kind rpc.Kind, method string, fields map[string]any) []byte {
	q, found := f.requests[kind][method]
	if !found {
		f.t.Fatalf("kind %d has no method %s", kind, method)
	}
	for key := range fields {
		if _, found := q.Fields[key]; !found {
			f.t.Fatalf("the request %s has no field %s", method, key)
		}
	}
	return append([]byte{q.Method}, mustMarshal(fields)...)
}

// join joins the cluster as a non-voter and learns its state.
func (f *faultyMember) join(addr string) {
	call := func(method string, fields map[string]any, response any) bool {
		fields["cluster"], fields["noSeeds"] = f.known.Cluster, true
		b, err := f.call(addr, rpc.Recipient{Kind: rpc.KindMembership}, f.request(rpc.KindMembership, method, fields))
		return err == nil && msgpack.Unmarshal(b, response) == nil
	}
	learn := func() {
		var r membership.StatusResponse
		if call("status", map[string]any{}, &r) {
			f.known = clusterState{uint64(r.Cluster), r.LastIndex, r.LastLog.Term, r.Time, r.Budget}
		}
	}
	learn()
	call("join", map[string]any{"budget": f.known.Budget}, &f.joined)
	learn()
}

func (f *faultyMember) call(addr string, to rpc.Recipient, body []byte) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
	defer cancel()
	return f.Call(ctx, addr, to, rpc.Bytes(body))
}

func (f *faultyMember) number() uint64 {
	return []uint64{0, 1, math.MaxUint64, math.MaxInt64, 1 << f.IntN(64), uint64(f.IntN(2000))}[f.IntN(6)]
}

func (f *faultyMember) text() string {
	return []string{"", "x", "p", "\x00partitions", f.name + "/0000000000000001", "\xff\xfe", "n1:6701"}[f.IntN(7)]
}

// near usually returns a number close to n, and sometimes an arbitrary one.
func (f *faultyMember) near(n uint64) uint64 {
	if f.IntN(8) == 0 {
		return f.number()
	}
	return n + uint64(f.IntN(4)) - 1
}

// value returns a random value of a random type.
func (f *faultyMember) value(depth int) any {
	scalars := []any{f.number(), int64(f.number()), f.text(), []byte(f.text()), nil, math.Inf(1), math.NaN(),
		f.IntN(2) == 0, time.Unix(int64(f.number()), 0)}
	switch i := f.IntN(len(scalars) + 3); {
	case i < len(scalars) || depth == 0:
		return scalars[i%len(scalars)]
	case i == len(scalars):
		return []any{f.value(depth - 1), f.value(depth - 1)}
	}
	return map[string]any{f.text(): f.value(depth - 1)}
}

// mutate returns a random variant of v, a value from a recorded request. Most parts keep their types, so
// that most variants pass the decoder.
func (f *faultyMember) mutate(v any) any {
	if f.IntN(20) == 0 {
		return f.value(2)
	}
	switch v := v.(type) {
	case map[string]any:
		return f.mutateFields(v)
	case map[any]any:
		return map[uint64]uint64{f.number(): f.number()}
	case []any:
		list := make([]any, f.IntN(3))
		for i := range list {
			list[i] = f.mutate(v[0])
		}
		return list
	case bool:
		return f.IntN(2) == 0
	case string:
		return f.text()
	case []byte:
		return []byte(f.text())
	case float64:
		return []float64{-1, 1, math.Inf(1), math.NaN()}[f.IntN(4)]
	case time.Time:
		return time.Unix(int64(f.number()), 0)
	case int64, uint64:
		return []any{f.number(), int64(f.number()), f.IntN(4), f.IntN(4), f.IntN(20), f.IntN(20)}[f.IntN(6)]
	}
	return v
}

// mutateFields returns mutations of a random subset of fields.
func (f *faultyMember) mutateFields(fields map[string]any) map[string]any {
	m := make(map[string]any)
	for _, key := range slices.Sorted(maps.Keys(fields)) {
		if f.IntN(3) > 0 {
			m[key] = f.mutate(fields[key])
		}
	}
	return m
}

// mutateRequest returns a mutated request for a random method. The fields in plausible are set to the given
// values instead of random ones, so that the request reaches its handler.
func (f *faultyMember) mutateRequest(kind rpc.Kind, plausible map[string]any) []byte {
	methods := slices.Sorted(maps.Keys(f.requests[kind]))
	q := f.requests[kind][methods[f.IntN(len(methods))]]
	fields := f.mutateFields(q.Fields)
	for key, v := range plausible {
		if _, found := q.Fields[key]; found {
			fields[key] = v
		}
	}
	if f.IntN(20) == 0 {
		q.Method = uint8(f.Uint32()) // unknown, or with the fields of another method
	}
	return append([]byte{q.Method}, mustMarshal(fields)...)
}

func encodeUint64s(all ...uint64) (b []byte) {
	for _, n := range all {
		b = binary.BigEndian.AppendUint64(b, n)
	}
	return b
}

// operation returns an operation with arbitrary values.
func (f *faultyMember) operation() []byte {
	to := command.Target{Type: command.MapType(f.Uint32()), Name: f.text(), Declared: f.IntN(4) == 0}
	if f.IntN(4) > 0 {
		to.Type = command.NewMapType(uint64(value.String))
		to.Format = command.NewFormat(uint8(value.Msgpack))
	}
	timeout, ttl := f.number()%(1<<21), command.TTL{Nanoseconds: int64(f.number() >> 1), Explicit: f.IntN(2) == 0}
	option := command.Option{Field: command.Field(1 + f.IntN(5)), Value: f.number() >> 1}
	field := min(option.Field, command.FieldPolicy)
	options := command.OptionSet{}.With(command.Option{Field: field, Value: option.Value})
	process := command.Process{Member: f.text(), Origin: f.number()}
	ops := [][]byte{
		command.AppendSet(nil, command.Set, timeout, to, f.text(), ttl, []byte(f.text()), nil),
		command.AppendSetIfVersion(nil, timeout, to, "k", f.number(), ttl, nil, nil),
		command.AppendDelete(nil, timeout, to, []string{"k", f.text()}),
		command.AppendDeclare(nil, timeout, to, []command.Option{option}),
		command.AppendDrop(nil, timeout, to.Name),
		command.AppendClear(nil, timeout, to),
		command.AppendSetTTL(nil, timeout, to, "k", int64(f.number()>>1)),
		command.AppendChecksum(nil, timeout),
		command.AppendIncrement(nil, timeout, to, "k", ttl, uint8(f.Uint32()), f.number(), nil),
		append(command.AppendSetManyIfUnchanged(nil, timeout, to, f.number(), f.number(), 0, int64(f.number()), ttl, 1),
			1, 'k', 0, 0),
		command.AppendRenew(nil, timeout, to, int64(f.number()>>1), int64(f.number()>>1), []string{"k", f.text()}),
		command.AppendRegister(nil, timeout, to, &command.Declaration{Process: process, Options: options}),
		command.AppendRetire(nil, timeout, []command.Process{process}),
		command.AppendCheckIn(nil, timeout, command.Claim{Process: process, Cluster: f.number(),
			Through: int64(f.number())}),
		command.AppendReportLoss(nil, timeout, process, command.Loss(f.number())),
		command.AppendSetOptions(nil, timeout, to, command.Revision{Cluster: f.number(), Index: f.number()}, options),
	}
	return ops[f.IntN(len(ops))]
}

// entry returns a log entry with arbitrary values.
func (f *faultyMember) entry() []byte {
	decisions := command.Decisions{FirstVersion: f.number(), Expire: f.IntN(10),
		Limit: command.Budget{Member: f.text(), Bytes: int64(f.number() >> 1)}}
	b := command.AppendLogEntry(nil, int64(f.number()>>1), int64(f.number()), &decisions, 1)
	return command.AppendBatch(b, &command.Batch{Origin: f.number(), First: 1 + f.number()%100,
		Base: int64(f.number() >> 2), Count: 1, Ops: f.operation()})
}

// message returns a request of the given kind. The lowest kinds are Raft RPCs.
func (f *faultyMember) message(kind rpc.Kind) []byte {
	head := encodeUint64s(f.known.Cluster, f.near(f.known.Term))
	switch kind {
	case 1: // AppendEntries with one entry
		b := append(head, encodeUint64s(f.near(f.known.Last), f.near(f.known.Term), f.near(f.known.Last))...)
		b = append(binary.BigEndian.AppendUint16(b, 1), byte(f.IntN(6)))
		data := f.entry()
		b = append(append(b, encodeUint64s(f.near(f.known.Term), f.number())...), 0, 0)
		return append(binary.BigEndian.AppendUint32(b, uint32(len(data))), data...)
	case 2, 5: // heartbeat and TimeoutNow
		return head
	case 3, 4: // vote requests
		return append(head, encodeUint64s(f.near(f.known.Last), f.near(f.known.Term), 1)[:8*(6-int(kind))]...)
	case 16: // operations
		b := f.operation()
		frame := []byte{0x98}
		f.sequence++
		header := []uint64{uint64(f.self), f.sequence, f.sequence, uint64(f.known.Time), 1, protocol.Newest,
			f.number() % 2}
		if f.IntN(4) == 0 { // most headers are valid, so that the operations reach the state machine
			i := f.IntN(len(header))
			header[i] = f.near(header[i])
		}
		for _, n := range header {
			frame = append(append(frame, 0xcf), encodeUint64s(n)...)
		}
		return append(binary.BigEndian.AppendUint32(append(frame, 0xc6), uint32(len(b))), b...)
	case rpc.KindMembership:
		return f.mutateRequest(kind, map[string]any{"cluster": f.known.Cluster, "noSeeds": true,
			"group": f.IntN(2) * f.IntN(20), "budget": f.near(uint64(f.known.Budget))})
	case rpc.KindPartition:
		return f.mutateRequest(kind, nil)
	case rpc.KindLease:
		return f.mutateRequest(kind, map[string]any{"group": f.IntN(3), "keys": []string{f.text()}, "index": f.near(0)})
	case 21: // the leader's request for a report
		return mustMarshal(f.mutateFields(f.reportRequest))
	}
	b := []byte{byte(f.IntN(2)), byte(f.Uint32()), 1, 'p'} // reads of partitions
	for range 1 + f.IntN(3) {
		b = append(binary.AppendUvarint(b, f.number()%20), 1, 'k')
		for range 5 {
			b = binary.AppendUvarint(b, f.number())
		}
	}
	return b
}

func mustMarshal(m map[string]any) []byte {
	b, _ := msgpack.Marshal(m)
	return b
}

// sendSnapshot sends a snapshot with the given entries and claims that it fits the budget.
func (f *faultyMember) sendSnapshot(addr string, entries, size int) error {
	head := append([]byte{1}, encodeUint64s(f.known.Last+1000, uint64(f.known.Time), f.number(), math.MaxInt32,
		1<<60, 0, 1<<60, 0, 0)...)
	table := slices.Concat([]byte{2}, encodeUint64s(0x12), []byte{0}, encodeUint64s(0, math.MaxInt64, math.MaxInt64),
		[]byte{0, 'm'})
	records := [][]byte{head, table}
	for i := range entries {
		records = append(records, slices.Concat([]byte{3}, encodeUint64s(1, 0, 0), make([]byte, 5), []byte{0, 0, 0, 8},
			encodeUint64s(uint64(i))))
	}
	value, payload := make([]byte, size), int64(0)
	for i, r := range records {
		payload += snapshot.RecordSize(len(r))
		if i > 1 {
			payload += int64(size)
		}
	}
	content, to := io.Pipe()
	go func() {
		w, err := snapshot.NewWriter(to, protocol.First, payload)
		for i, r := range records {
			if err == nil && i > 1 {
				err = w.Record(r, value)
			} else if err == nil {
				err = w.Record(r)
			}
		}
		if err == nil {
			err = w.Close()
		}
		to.CloseWithError(err)
	}()
	defer content.Close()
	servers := []raft.Server{{ID: "x", Address: "x:1/0000000000000001"}}
	configuration := raft.EncodeConfiguration(raft.Configuration{Servers: servers})
	body := append(encodeUint64s(f.known.Cluster, f.known.Term+1, f.known.Last+1000, f.known.Term+1, 1),
		configuration...)
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	_, err := f.Transfer(ctx, addr, rpc.Recipient{Kind: 6}, rpc.Bytes(body), content, snapshot.Size(payload))
	return err
}

// targetAddr is the address of the node under test.
const targetAddr = "n1:6701"

// withFaultyMember returns a single-node cluster and a faulty node that can join it.
func withFaultyMember(t *testing.T, seed uint64) (*imdgo.Cache, *faultyMember) {
	t.Helper()
	network := imdgotest.NewNet()
	t.Cleanup(func() { _ = network.Close() })
	c, err := imdgo.New(imdgo.WithBindAddr(targetAddr), imdgo.WithNetwork(network.Node("n1")),
		imdgo.WithMemoryBytes(16<<20), imdgo.WithTimeout(3*time.Second),
		imdgo.WithLogger(slog.New(slog.DiscardHandler)))
	ok(t, err)
	t.Cleanup(func() { _ = c.Close() })
	ok(t, c.WaitReady(ctx))
	return c, newFaultyMember(t, network, "x", seed)
}

// inBubble runs f in a synctest bubble. After forged Raft messages, hashicorp/raft sometimes never
// completes a call. The cache closes anyway, and the goroutine that waits for the call leaks. TestMain
// lists these goroutines.
func inBubble(t *testing.T, forgeRaft bool, f func(*testing.T)) {
	defer func() {
		if p := recover(); p != nil && !(forgeRaft && strings.Contains(fmt.Sprint(p), "blocked goroutines remain")) {
			panic(p)
		}
	}()
	synctest.Test(t, f)
}

// The member sends requests of all kinds. The process must survive and stay within its memory budget. With
// HOSTILE=10m, the test runs for that long and the member also forges Raft messages. The cache may then
// stop, because Raft trusts its members.
func TestFaultyMemberDoesNotCrashProcess(t *testing.T) {
	span, _ := time.ParseDuration(os.Getenv("HOSTILE"))
	served := make(map[rpc.Kind]int)
	forgedMaps := 0
	for seed, start := uint64(1), time.Now(); seed <= 4 || time.Since(start) < span; seed++ {
		forgeRaft := span > 0 && seed%2 == 0
		inBubble(t, forgeRaft, func(t *testing.T) {
			c, f := withFaultyMember(t, seed)
			m, err := imdgo.OpenPartitionedMap[string, string](c, "p")
			ok(t, err)
			ok(t, m.Set(ctx, "k", "v"))
			kinds := []rpc.Kind{16, 16, 16, 17, 18, 19, 20, 21, 22, 23}
			if forgeRaft {
				kinds = append(kinds, 1, 2, 3, 4, 5)
			}
			for i := range 300 {
				if i%50 == 0 {
					f.join(targetAddr)
				}
				if i == 0 && !f.joined.Granted { // most handlers serve only members
					t.Fatalf("seed %d: the node has not joined: %+v", seed, f.joined)
				}
				kind, group := kinds[f.IntN(len(kinds))], uint16(0)
				if kind <= 16 && f.IntN(3) == 0 {
					group = uint16(f.IntN(20))
				}
				if _, err := f.call(targetAddr, rpc.Recipient{Group: group, Kind: kind}, f.message(kind)); err == nil {
					served[kind]++
				}
				c.Get("k")
				c.Cluster().Problems()
				c.Cluster().Metrics()
			}
			for _, m := range c.Cluster().Maps() {
				if m.Name != "p" {
					forgedMaps++
				}
			}
			if s := c.Stats(); s.UsedBytes > s.BudgetBytes || s.BudgetBytes > 16<<20 {
				t.Errorf("seed %d: cache uses %d of %d bytes", seed, s.UsedBytes, s.BudgetBytes)
			}
		})
	}
	t.Log("served requests by kind:", served)
	if forgedMaps == 0 {
		t.Error("no forwarded operation has created a map: the messages are outdated")
	}
	for _, kind := range []rpc.Kind{rpc.KindMembership, rpc.KindPartition, rpc.KindLease, 21} {
		if served[kind] < 20 {
			t.Errorf("only %d requests of kind %d were served: the messages are outdated", served[kind], kind)
		}
	}
}

// A member sends a 40 MiB snapshot to a node with a 16 MiB budget, and claims that the cluster's limit is
// higher.
func TestOversizedSnapshotIsRejected(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := withFaultyMember(t, 1)
		f.join(targetAddr)
		if !f.joined.Granted {
			t.Fatal(f.joined.Reason)
		}
		err := f.sendSnapshot(targetAddr, 40, 1<<20)
		if err == nil || !strings.Contains(err.Error(), "exceeds the memory budget") {
			t.Errorf("40 MiB snapshot: %v", err)
		}
		if s := c.Stats(); s.UsedBytes > s.BudgetBytes {
			t.Errorf("cache uses %d of %d bytes", s.UsedBytes, s.BudgetBytes)
		}
		ok(t, f.sendSnapshot(targetAddr, 4, 1<<20))
	})
}

// A member sends a log entry with a timestamp 292 years in the future. If it were accepted, no leader could
// write again, even after a restart.
func TestFarFutureTimestampIsRejected(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := withFaultyMember(t, 1)
		ok(t, c.Set("expiring", 1, imdgo.TTL(time.Hour)))
		f.join(targetAddr)
		f.join(targetAddr) // the configuration with this member is in the log
		entry := command.AppendLogEntry(nil, math.MaxInt64-1, 0, nil, 0)
		b := encodeUint64s(f.known.Cluster, f.known.Term+1, f.known.Last, f.known.Term, f.known.Last+1)
		b = append(append(b, 0, 1, 0), encodeUint64s(f.known.Term+1, 0)...)
		b = append(append(b, 0, 0, 0, 0, 0, byte(len(entry))), entry...)
		_, err := f.call(targetAddr, rpc.Recipient{Kind: 1}, b)
		if err == nil || !strings.Contains(err.Error(), "invalid Raft message") {
			t.Errorf("entry was not rejected: %v", err)
		}
		ok(t, c.Set("after", 1))
		if _, found := c.Get("expiring"); !found {
			t.Error("entry with a TTL of an hour has expired")
		}
	})
}
