package raftrpc

import (
	"bytes"
	"context"
	"errors"
	"io"
	"math"
	"reflect"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
)

func configuration() []byte {
	return raft.EncodeConfiguration(raft.Configuration{Servers: []raft.Server{{ID: "a:1/01", Address: "a:1/01"}}})
}

// appendOf returns an AppendEntries request with entries of the given sizes.
func appendOf(sizes ...int) *raft.AppendEntriesRequest {
	q := &raft.AppendEntriesRequest{Term: 7, PrevLogEntry: 4, PrevLogTerm: 6, LeaderCommitIndex: 3}
	for i, n := range sizes {
		e := &raft.Log{Index: 5 + uint64(i), Term: 6, Data: bytes.Repeat([]byte{byte(i + 1)}, n)}
		if n > 0 {
			e.Data[0] = protocol.First // an entry of a later version would be rejected
		}
		if i%2 == 0 {
			e.AppendedAt, e.Extensions = time.Unix(1e9, int64(i)), []byte("more")
		}
		if n == 0 {
			e.Data = nil
		}
		q.Entries = append(q.Entries, e)
	}
	return q
}

// Each message must reach the remote Raft unchanged and with the sender's address, and the response must
// reach the local Raft.
func TestMessagesArrive(t *testing.T) {
	for name, c := range map[string]struct {
		send     func(a *node, to raft.ServerAddress) (response any, err error)
		want     any
		response any
	}{
		"append": {func(a *node, to raft.ServerAddress) (any, error) {
			r := new(raft.AppendEntriesResponse)
			return r, a.AppendEntries("b", to, appendOf(100, 0, 7), r)
		}, appendOf(100, 0, 7), &raft.AppendEntriesResponse{Term: 7, LastLog: 7, Success: true}},
		"fragmented append": {func(a *node, to raft.ServerAddress) (any, error) {
			r := new(raft.AppendEntriesResponse)
			return r, a.AppendEntries("b", to, appendOf(20_000, 0, 7, 9000, 0), r)
		}, appendOf(20_000, 0, 7, 9000, 0), &raft.AppendEntriesResponse{Term: 7, LastLog: 9, Success: true}},
		"large append": {func(a *node, to raft.ServerAddress) (any, error) {
			r := new(raft.AppendEntriesResponse)
			return r, a.AppendEntries("b", to, appendOf(command.MaxOp), r)
		}, appendOf(command.MaxOp), &raft.AppendEntriesResponse{Term: 7, LastLog: 5, Success: true}},
		"rejected append": {func(a *node, to raft.ServerAddress) (any, error) {
			r := new(raft.AppendEntriesResponse)
			return r, a.AppendEntries("b", to, appendOf(1), r)
		}, appendOf(1), &raft.AppendEntriesResponse{Term: 9, LastLog: 3, NoRetryBackoff: true}},
		"heartbeat": {func(a *node, to raft.ServerAddress) (any, error) {
			r := new(raft.AppendEntriesResponse)
			return r, a.AppendEntries("b", to, &raft.AppendEntriesRequest{Term: 7}, r)
		}, &raft.AppendEntriesRequest{Term: 7}, &raft.AppendEntriesResponse{Term: 7, Success: true}},
		"vote": {func(a *node, to raft.ServerAddress) (any, error) {
			r := new(raft.RequestVoteResponse)
			return r, a.RequestVote("b", to, &raft.RequestVoteRequest{
				Term:               7,
				LastLogIndex:       3,
				LastLogTerm:        2,
				LeadershipTransfer: true,
			}, r)
		}, &raft.RequestVoteRequest{
			Term:               7,
			LastLogIndex:       3,
			LastLogTerm:        2,
			LeadershipTransfer: true,
		}, &raft.RequestVoteResponse{Term: 7, Granted: true}},
		"pre-vote": {func(a *node, to raft.ServerAddress) (any, error) {
			r := new(raft.RequestPreVoteResponse)
			return r, a.RequestPreVote("b", to, &raft.RequestPreVoteRequest{
				Term:         8,
				LastLogIndex: 3,
				LastLogTerm:  2,
			}, r)
		}, &raft.RequestPreVoteRequest{
			Term:         8,
			LastLogIndex: 3,
			LastLogTerm:  2,
		}, &raft.RequestPreVoteResponse{Term: 7}},
		"TimeoutNow": {func(a *node, to raft.ServerAddress) (any, error) {
			return &raft.TimeoutNowResponse{}, a.TimeoutNow("b", to, new(raft.TimeoutNowRequest), nil)
		}, &raft.TimeoutNowRequest{}, &raft.TimeoutNowResponse{}},
		"snapshot": {func(a *node, to raft.ServerAddress) (any, error) {
			r := new(raft.InstallSnapshotResponse)
			return r, a.InstallSnapshot("b", to, &raft.InstallSnapshotRequest{
				Term:               7,
				LastLogIndex:       3,
				LastLogTerm:        2,
				ConfigurationIndex: 1,
				Configuration:      configuration(),
				Size:               5 << 20,
			}, r, io.LimitReader(zeros{}, 5<<20))
		}, &raft.InstallSnapshotRequest{
			SnapshotVersion:    1,
			Term:               7,
			LastLogIndex:       3,
			LastLogTerm:        2,
			ConfigurationIndex: 1,
			Configuration:      configuration(),
			Size:               5 << 20,
		}, &raft.InstallSnapshotResponse{Term: 7, Success: true}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := new(network)
				a, b := n.add(t, "a"), n.add(t, "b")
				var got any
				b.fakeRaft(t, func(m any) (any, error) { got = m; return c.response, nil })
				response, err := c.send(a, b.LocalAddr())
				if err != nil || !reflect.DeepEqual(response, c.response) {
					t.Errorf("the response is %+v, %v, want %+v", response, err, c.response)
				}
				synctest.Wait() // the response to a heartbeat does not wait for Raft
				sender := got.(interface{ GetRPCHeader() raft.RPCHeader }).GetRPCHeader()
				if string(sender.Addr) != string(a.LocalAddr()) || string(sender.ID) != string(a.LocalAddr()) ||
					sender.ProtocolVersion != 3 {
					t.Errorf("header has ID %s and address %s, want the sender's, in protocol version 3", sender.ID,
						sender.Addr)
				}
				reflect.ValueOf(got).Elem().FieldByName("RPCHeader").SetZero()
				if !reflect.DeepEqual(got, c.want) {
					t.Errorf("Raft got %+v, want %+v", got, c.want)
				}
			})
		})
	}
}

type zeros struct{}

func (zeros) Read(b []byte) (int, error) { clear(b); return len(b), nil }

func TestRaftErrorReachesSender(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := new(network)
		a, b := n.add(t, "a"), n.add(t, "b")
		b.fakeRaft(t, func(any) (any, error) { return nil, errors.New("the disk is full") })
		if err := a.AppendEntries("b", b.LocalAddr(), appendOf(1), new(raft.AppendEntriesResponse)); err == nil ||
			!strings.Contains(err.Error(), "disk is full") {
			t.Errorf("got error %v, want it to report the full disk", err)
		}
	})
}

// Raft must not back off for seconds after an unreachable follower returns.
func TestAppendWaitsForFollower(t *testing.T) {
	testtier.Standard(t)
	synctest.Test(t, func(t *testing.T) {
		n, replicating := new(network), true
		a := n.add(t, "a", func(c *Config) {
			c.Replicates = func(transport.NodeID, uint64) bool { return replicating }
		})
		b := n.add(t, "b")
		b.fakeRaft(t, accept)
		n.SetDown("b", true)
		back := make(chan time.Time, 1)
		go func() {
			time.Sleep(time.Hour)
			n.SetDown("b", false)
			back <- time.Now()
		}()
		err := a.AppendEntries("b", b.LocalAddr(), appendOf(1), new(raft.AppendEntriesResponse))
		if waited := time.Since(<-back); err != nil || waited > 300*time.Millisecond {
			t.Errorf("append finished %v after the follower returned, error %v; want success within 300ms", waited, err)
		}
		n.SetDown("b", true) // first, or the pool could reconnect
		n.Break()
		synctest.Wait()
		replicating = false
		if err := a.AppendEntries("b", b.LocalAddr(), appendOf(1), new(raft.AppendEntriesResponse)); !errors.Is(err,
			errNotReplicating) {
			t.Errorf("append to a removed follower = %v, want errNotReplicating", err)
		}
	})
}

// TimeoutNow is valid only in its term, because the connection may resend it.
func TestStaleTimeoutNowIsRejected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := new(network)
		a, b := n.add(t, "a"), n.add(t, "b")
		b.fakeRaft(t, func(any) (any, error) { t.Error("Raft received the stale TimeoutNow"); return nil, nil })
		b.term = 8
		if a.TimeoutNow("b", b.LocalAddr(), new(raft.TimeoutNowRequest), nil) == nil {
			t.Error("TimeoutNow succeeded, want an error")
		}
	})
}

// A node without a cluster accepts messages from the cluster that it is joining, and from no other.
func TestMessagesFromOtherClustersAreRejected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, joined := new(network), transport.ClusterID(0)
		a := n.add(t, "a")
		b := n.add(t, "b", func(c *Config) {
			c.Cluster = func() transport.ClusterID { return joined }
			c.Admit = func(cluster transport.ClusterID, sender transport.Incarnation) bool {
				if joined == 0 && sender == a.Incarnation {
					joined = cluster
				}
				return joined == cluster
			}
		})
		b.fakeRaft(t, accept)
		c := n.add(t, "c", func(c *Config) { c.Cluster = func() transport.ClusterID { return 8 } })
		send := func(from *node) error {
			return from.AppendEntries("b", b.LocalAddr(), appendOf(1), new(raft.AppendEntriesResponse))
		}
		if err := send(c); err == nil {
			t.Error("a message from an unknown cluster was accepted")
		}
		if err := send(a); err != nil || joined != testCluster {
			t.Errorf("joining the cluster: %v", err)
		}
		if err := send(c); err == nil {
			t.Error("a message from another cluster was accepted")
		}
	})
}

// Raft must receive a heartbeat from the sender before a snapshot; see announceLeader.
func TestSnapshotSenderIsAnnouncedAsLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := new(network)
		a, b := n.add(t, "a"), n.add(t, "b")
		var got []any
		b.fakeRaft(t, func(m any) (any, error) {
			got = append(got, m)
			if q, ok := m.(*raft.AppendEntriesRequest); ok {
				return accept(q)
			}
			return &raft.InstallSnapshotResponse{Success: true}, nil
		})
		var response raft.InstallSnapshotResponse
		send := func(term uint64) error {
			return a.InstallSnapshot("b", b.LocalAddr(), &raft.InstallSnapshotRequest{
				Term:          term,
				Configuration: configuration(),
				Size:          1,
			}, &response, zeros{})
		}
		if err := send(7); err != nil {
			t.Fatal(err)
		}
		if q, ok := got[0].(*raft.AppendEntriesRequest); len(got) != 2 || !ok || !isHeartbeat(q) || q.Term != 7 ||
			string(q.Addr) != string(a.LocalAddr()) {
			t.Errorf("Raft received unexpected messages: %+v", got)
		}
		// Only this response can tell the sender that its term is stale.
		if err := send(6); err != nil || response.Success || response.Term != 7 || len(got) > 2 {
			t.Errorf("stale snapshot: got %+v, %v, %d messages for Raft; want a rejection in term 7", response, err,
				len(got))
		}
	})
}

// An append must fit in one frame, unless its first entry alone is too large.
func TestCountFitting(t *testing.T) {
	const maxData = rpc.MaxBody - messageOverhead
	for name, c := range map[string]struct {
		q     *raft.AppendEntriesRequest
		limit int64
		want  int
	}{
		"no entries":            {appendOf(), math.MaxInt64, 0},
		"64 empty entries":      {appendOf(make([]int, 64)...), math.MaxInt64, 64},
		"exactly the maximum":   {appendOf(maxData/2, maxData/2), math.MaxInt64, 2},
		"one byte more":         {appendOf(maxData/2, maxData/2, 1), math.MaxInt64, 2},
		"a large first entry":   {appendOf(maxData+1, 1), math.MaxInt64, 1},
		"a large last entry":    {appendOf(1, command.MaxEntry), math.MaxInt64, 1},
		"a member has a limit":  {appendOf(1000, 1000, 1000, 1000), 3500, 3},
		"64 entries that fit":   {appendOf(repeated(64, maxData/64)...), math.MaxInt64, 64},
		"one entry on its own ": {appendOf(0), 0, 1},
	} {
		c.q.Entries = c.q.Entries[:countFitting(c.q.Entries, c.limit)]
		if len(c.q.Entries) != c.want {
			t.Errorf("%s: countFitting() = %d, want %d", name, len(c.q.Entries), c.want)
		}
		if size := len(appendRequest{testCluster, c.q}.AppendTo(nil)); len(c.q.Entries) > 1 && size > rpc.MaxBody {
			t.Errorf("%s: request has %d bytes, want at most rpc.MaxBody", name, size)
		}
	}
}

func repeated(n, value int) []int {
	s := make([]int, n)
	for i := range s {
		s[i] = value
	}
	return s
}

// malformedMessages returns messages that must never reach Raft.
func malformedMessages() map[string]any {
	appends := func(change func(*raft.AppendEntriesRequest)) any {
		q := appendOf(1, 1)
		change(q)
		return q
	}
	snapshot := func(change func(*raft.InstallSnapshotRequest)) any {
		q := &raft.InstallSnapshotRequest{
			Term:               7,
			LastLogIndex:       9,
			LastLogTerm:        6,
			Configuration:      configuration(),
			ConfigurationIndex: 7,
			Size:               100,
		}
		change(q)
		return q
	}
	return map[string]any{
		"entry of a later term": appends(func(q *raft.AppendEntriesRequest) { q.Term = 5 }),
		"entry too large": appends(func(q *raft.AppendEntriesRequest) {
			q.Entries[0].Data = make([]byte, command.MaxEntry+1)
		}),
		"extensions too large": appends(func(q *raft.AppendEntriesRequest) {
			q.Entries[0].Extensions = make([]byte, maxExtensionsSize+1)
		}),
		"unknown entry type": appends(func(q *raft.AppendEntriesRequest) { q.Entries[0].Type = 77 }),
		"deprecated entry type": appends(func(q *raft.AppendEntriesRequest) {
			q.Entries[0].Type = raft.LogAddPeerDeprecated
		}),
		"entry after 292 years": appends(func(q *raft.AppendEntriesRequest) {
			q.Entries[0].Data = command.AppendLogEntry(nil, math.MaxInt64, 0, nil, 0)
		}),
		"entry with the maximum version": appends(func(q *raft.AppendEntriesRequest) {
			q.Entries[0].Data = command.AppendLogEntry(nil, 1, 0, &command.Decisions{FirstVersion: math.MaxUint64}, 0)
		}),
		"invalid configuration": appends(func(q *raft.AppendEntriesRequest) {
			q.Entries[0].Type = raft.LogConfiguration
		}),
		"configuration without servers": appends(func(q *raft.AppendEntriesRequest) {
			q.Entries[0] = &raft.Log{Type: raft.LogConfiguration, Data: raft.EncodeConfiguration(raft.Configuration{})}
		}),
		"maximum term": appends(func(q *raft.AppendEntriesRequest) { q.Term = math.MaxUint64 }),
		"maximum index": appends(func(q *raft.AppendEntriesRequest) {
			q.PrevLogEntry, q.Entries = math.MaxUint64, nil
		}),

		"snapshot without a configuration": snapshot(func(q *raft.InstallSnapshotRequest) {
			q.Configuration = nil
		}),
		"snapshot with an invalid configuration": snapshot(func(q *raft.InstallSnapshotRequest) {
			q.Configuration = []byte("no")
		}),
		"snapshot with a configuration that is too large": snapshot(func(q *raft.InstallSnapshotRequest) {
			q.Configuration = make([]byte, maxConfigurationSize+1)
		}),
		"snapshot with a negative size": snapshot(func(q *raft.InstallSnapshotRequest) { q.Size = -1 }),
		"snapshot with the maximum term": snapshot(func(q *raft.InstallSnapshotRequest) {
			q.Term = math.MaxUint64
		}),
		"snapshot with the maximum index": snapshot(func(q *raft.InstallSnapshotRequest) {
			q.LastLogIndex = math.MaxUint64
		}),
		"snapshot ahead of the request term": snapshot(func(q *raft.InstallSnapshotRequest) { q.LastLogTerm = 8 }),
		"snapshot older than its configuration": snapshot(func(q *raft.InstallSnapshotRequest) {
			q.ConfigurationIndex = 10
		}),
		"vote request with the maximum term":      &raft.RequestVoteRequest{Term: math.MaxUint64},
		"pre-vote request with the maximum term":  &raft.RequestPreVoteRequest{Term: math.MaxUint64},
		"pre-vote request with the maximum index": &raft.RequestPreVoteRequest{Term: 7, LastLogIndex: math.MaxUint64},
	}
}

// Nodes adopt any higher term, and a node in the highest possible term could never start an election.
func TestImplausibleTermsAreRejected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := new(network)
		a, b := n.add(t, "a"), n.add(t, "b")
		b.fakeRaft(t, func(any) (any, error) { return &raft.RequestVoteResponse{Term: maxTerm}, nil })
		r := new(raft.RequestVoteResponse)
		err := a.RequestVote("b", b.LocalAddr(), &raft.RequestVoteRequest{Term: 8}, r)
		if !errors.Is(err, errInvalidMessage) || r.Term > 0 {
			t.Errorf("response with term %d: got %v, want errInvalidMessage", r.Term, err)
		}
		err = a.RequestVote("b", b.LocalAddr(), &raft.RequestVoteRequest{Term: maxTerm}, r)
		if err == nil || errors.Is(err, errInvalidMessage) {
			t.Errorf("maximum term: got %v, want a rejection by the peer", err)
		}
	})
}

func TestValidate(t *testing.T) {
	for _, q := range []any{appendOf(1, 2, 3), &raft.AppendEntriesRequest{Term: 7}, &raft.RequestVoteRequest{Term: 7},
		&raft.RequestPreVoteRequest{Term: 7},
		&raft.InstallSnapshotRequest{Term: 7, Configuration: configuration()}} {
		if err := validate(q); err != nil {
			t.Errorf("validate(%T) = %v, want nil", q, err)
		}
	}
	for name, q := range malformedMessages() {
		if err := validate(q); !errors.Is(err, errInvalidMessage) {
			t.Errorf("%s: validate() = %v, want errInvalidMessage", name, err)
		}
	}
}

// A node accepts Raft messages only from cluster members, and may need to query other nodes to verify a
// sender.
func TestNonMembersAreRejected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := new(network)
		a, x := n.add(t, "a"), n.add(t, "x")
		b := n.add(t, "b", func(c *Config) {
			c.IsMember = func(sender transport.NodeID, mayBlock bool) bool {
				return mayBlock && sender == a.cfg.Self
			}
		})
		b.fakeRaft(t, accept)
		for _, entries := range []*raft.AppendEntriesRequest{appendOf(1), appendOf(command.MaxOp), {Term: 7}} {
			if err := a.AppendEntries("b", b.LocalAddr(), entries, new(raft.AppendEntriesResponse)); err != nil {
				t.Errorf("message from a member: %v", err)
			}
			if err := x.AppendEntries("b", b.LocalAddr(), entries, new(raft.AppendEntriesResponse)); err == nil {
				t.Error("a message from a non-member was accepted")
			}
		}
		vote := &raft.RequestVoteRequest{Term: 9}
		snapshot := &raft.InstallSnapshotRequest{Term: 7, Configuration: configuration(), Size: 1}
		installed := new(raft.InstallSnapshotResponse)
		for name, err := range map[string]error{
			"TimeoutNow": x.TimeoutNow("b", b.LocalAddr(), nil, nil),
			"vote":       x.RequestVote("b", b.LocalAddr(), vote, new(raft.RequestVoteResponse)),
			"snapshot":   x.InstallSnapshot("b", b.LocalAddr(), snapshot, installed, zeros{}),
		} {
			if err == nil {
				t.Errorf("%s from a non-member was accepted", name)
			}
		}
	})
}

// FuzzDecode decodes messages of all kinds. A valid append must have consecutive entries and encode to the
// same bytes.
func FuzzDecode(f *testing.F) {
	f.Add(byte(rpc.KindAppend), appendRequest{testCluster, appendOf(1, 0, 20)}.AppendTo(nil))
	f.Add(byte(rpc.KindVote), (&request{testCluster, 7, [3]uint64{1, 2, 3}, 3, nil}).AppendTo(nil))
	f.Add(byte(rpc.KindSnapshot), (&request{testCluster, 7, [3]uint64{3, 2, 1}, 3, configuration()}).AppendTo(nil))
	f.Fuzz(func(t *testing.T, kind byte, b []byte) {
		cluster, message, err := decode(rpc.Kind(kind), raft.RPCHeader{}, b, 0)
		if err != nil || validate(message) != nil {
			return
		}
		q, ok := message.(*raft.AppendEntriesRequest)
		if !ok || rpc.Kind(kind) != rpc.KindAppend {
			return
		}
		for i, e := range q.Entries {
			if e.Index != q.PrevLogEntry+1+uint64(i) {
				t.Fatalf("entry %d at position %d after entry %d", e.Index, i, q.PrevLogEntry)
			}
		}
		if again := (appendRequest{cluster, q}).AppendTo(nil); !bytes.Equal(again, b) {
			t.Fatalf("decoded % x, re-encoded as % x", b, again)
		}
	})
}

func FuzzReply(f *testing.F) {
	f.Add(reply{true, false, 7, 8}.encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		if a, err := decodeReply(b, 0); err == nil && !bytes.Equal(a.encode(), b) {
			t.Fatalf("decoded % x, re-encoded as % x", b, a.encode())
		}
	})
}

// All voters are in a later term, so ConfirmLeadership must fail without waiting for its timeout.
func TestConfirmReturnsAfterLastResponse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := new(network)
		a, b, c := n.add(t, "a"), n.add(t, "b"), n.add(t, "c")
		for _, x := range []*node{b, c} {
			x.term = 8
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if a.ConfirmLeadership(ctx, []transport.NodeID{b.cfg.Self, c.cfg.Self}, 7, 1) || ctx.Err() != nil {
			t.Errorf("ConfirmLeadership succeeded or timed out (%v), want it to fail immediately", ctx.Err())
		}
	})
}

// closeRecorder is a snapshot reader that records whether it was closed.
type closeRecorder struct {
	io.Reader
	closed atomic.Bool
}

func (c *closeRecorder) Close() error { c.closed.Store(true); return nil }

// A follower that needs a snapshot is unreachable for a minute, during which the snapshot must not hold
// memory.
func TestInstallSnapshotWaitsForFollower(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := new(network)
		a, b := n.add(t, "a"), n.add(t, "b")
		b.fakeRaft(t, func(any) (any, error) { return &raft.InstallSnapshotResponse{Term: 7, Success: true}, nil })
		n.SetDown("b", true)
		snapshot, returned := &closeRecorder{Reader: strings.NewReader("x")}, make(chan error, 1)
		install := func(snapshot io.Reader) error {
			return a.InstallSnapshot("b", b.LocalAddr(), &raft.InstallSnapshotRequest{
				Term:          7,
				Configuration: configuration(),
				Size:          1,
			}, new(raft.InstallSnapshotResponse), snapshot)
		}
		go func() { returned <- install(snapshot) }()
		time.Sleep(time.Minute)
		if len(returned) > 0 || !snapshot.closed.Load() {
			t.Errorf("returned = %v, snapshot closed = %v; want false, true", len(returned) > 0, snapshot.closed.Load())
		}
		n.SetDown("b", false)
		time.Sleep(time.Second)
		select {
		case err := <-returned: // Raft would now open a fresh snapshot
			if err == nil {
				t.Error("a closed snapshot was sent")
			}
		default:
			t.Fatal("InstallSnapshot is still blocked after the follower returned")
		}
		if err := install(strings.NewReader("x")); err != nil {
			t.Error(err)
		}
	})
}

// A large entry takes seconds on this link. A sender that is unknown or from another cluster is rejected at
// the first fragment, before memory is allocated. If the follower must first look up the sender's membership,
// it rejects the first attempt and accepts the next.
func TestLargeEntryNeedsAdmission(t *testing.T) {
	for name, c := range map[string]struct {
		cluster transport.ClusterID
		member  bool
	}{
		"another cluster":       {testCluster + 1, true},
		"non-member":            {testCluster, false},
		"member after a lookup": {testCluster, true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := new(network)
				n.Rate = 100_000
				a := n.add(t, "a", func(cfg *Config) { cfg.Cluster = func() transport.ClusterID { return c.cluster } })
				b := n.add(t, "b", func(cfg *Config) {
					cfg.IsMember = func(_ transport.NodeID, mayBlock bool) bool { return mayBlock && c.member }
				})
				b.fakeRaft(t, accept)
				send := func() error {
					return a.AppendEntries("b", b.LocalAddr(), appendOf(1<<20), new(raft.AppendEntriesResponse))
				}
				start := time.Now()
				if err := send(); err == nil || time.Since(start) > time.Second {
					t.Errorf("first attempt returned %v after %v, want an error within 1s", err, time.Since(start))
				}
				if err := send(); (err == nil) != (c.member && c.cluster == testCluster) {
					t.Errorf("second attempt returned %v, want success only for a member of the cluster", err)
				}
			})
		})
	}
}

// A leader whose transport was closed for a placeholder must still step down, or its pending appends would block.
func TestStepDownReachesRaftAfterClose(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := new(network).add(t, "a")
		a.CloseForPlaceholder(1)
		for range maxQueued {
			if err := a.StepDown(t.Context()); err == nil {
				t.Error("StepDown succeeded without a response")
			}
		}
		if n := len(a.Consumer()); n != maxQueued {
			t.Errorf("Raft received %d of %d requests", n, maxQueued)
		}
	})
}
