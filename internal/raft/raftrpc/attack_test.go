package raftrpc

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/testutil/rpctest"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
)

// target is a single-node Raft cluster, with an attacker that presents the same cluster ID.
type target struct {
	*testing.T
	*node
	raft     *raft.Raft
	attacker *rpctest.Node
}

func newTarget(t *testing.T) *target {
	t.Helper()
	n := new(network)
	a := &target{T: t, attacker: n.Add(t, "a")}
	a.node = n.add(t, "b", func(c *Config) {
		c.Term = func() uint64 {
			term, _ := strconv.ParseUint(a.raft.Stats()["term"], 10, 64) // Raft exposes the term only as text
			return term
		}
	})
	c := raft.DefaultConfig()
	c.LocalID, c.Logger, c.ShutdownOnRemove = raft.ServerID(a.LocalAddr()), hclog.NewNullLogger(), false
	store := raft.NewInmemStore()
	var err error
	a.raft, err = raft.NewRaft(c, emptyFSM{}, store, store, raft.NewInmemSnapshotStore(), a.Transport)
	if err != nil {
		t.Fatal(err)
	}
	if err := a.raft.BootstrapCluster(
		raft.Configuration{Servers: []raft.Server{{ID: c.LocalID, Address: a.LocalAddr()}}}).Error(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { a.shutdown() })
	return a
}

func (a *target) shutdown() {
	if err := errors.Join(a.Transport.Close(), a.raft.Shutdown().Error()); err != nil {
		a.Error(err)
	}
}

// send sends a message from the attacker. It returns an error if the target rejects it.
func (a *target) send(kind rpc.Kind, body []byte, content []byte) error {
	to := rpc.Recipient{Incarnation: a.Incarnation, Kind: kind}
	if kind == rpc.KindSnapshot {
		_, err := a.attacker.Transfer(a.Context(), "b", to, rpc.Bytes(body), bytes.NewReader(content),
			int64(len(content)))
		return err
	}
	_, err := a.attacker.Call(a.Context(), "b", to, rpc.Bytes(body))
	return err
}

// checkResponsive checks that Raft, unless it has shut down, still rejects a candidate of term 0.
func (a *target) checkResponsive() {
	a.Helper()
	b, err := a.attacker.Call(a.Context(), "b", rpc.Recipient{Kind: rpc.KindVote}, &request{
		cluster:   testCluster,
		numFields: 3,
	})
	if got, _ := decodeReply(b, 0); (err != nil || got.success) && a.raft.State() != raft.Shutdown {
		a.Fatalf("Raft did not reject the candidate: %+v, %v", got, err)
	}
}

// emptyFSM is a stateless state machine.
type emptyFSM struct{ raft.FSM }

func (emptyFSM) Apply(*raft.Log) any           { return nil }
func (emptyFSM) Restore(r io.ReadCloser) error { return r.Close() }

// encodeMessage returns the wire form of a message.
func encodeMessage(message any) (kind rpc.Kind, body []byte, content []byte) {
	switch q := message.(type) {
	case *raft.AppendEntriesRequest:
		return rpc.KindAppend, appendRequest{testCluster, q}.AppendTo(nil), nil
	case *raft.RequestVoteRequest:
		return rpc.KindVote, (&request{testCluster, q.Term, [3]uint64{q.LastLogIndex, q.LastLogTerm, 1}, 3,
			nil}).AppendTo(nil), nil
	case *raft.RequestPreVoteRequest:
		return rpc.KindPreVote, (&request{testCluster, q.Term, [3]uint64{q.LastLogIndex, q.LastLogTerm}, 2,
			nil}).AppendTo(nil), nil
	case *raft.InstallSnapshotRequest:
		return rpc.KindSnapshot, (&request{testCluster, q.Term,
				[3]uint64{q.LastLogIndex, q.LastLogTerm, q.ConfigurationIndex}, 3, q.Configuration}).AppendTo(nil),
			make([]byte, max(q.Size, 0))
	}
	return rpc.KindCampaign, (&request{cluster: testCluster, term: 1}).AppendTo(nil), nil
}

// A malformed message must neither stop Raft nor crash the process.
func TestMalformedMessagesAreRejected(t *testing.T) {
	testtier.Standard(t)
	a := newTarget(t)
	for name, q := range malformedMessages() {
		kind, body, content := encodeMessage(q)
		if len(body) > rpc.MaxBody || name == "snapshot with a negative size" {
			continue // cannot be sent
		}
		if err := a.send(kind, body, content); err == nil {
			t.Errorf("%s: the message was accepted", name)
		}
		a.checkResponsive()
	}
	_, body, _ := encodeMessage(&raft.InstallSnapshotRequest{
		Term:               10,
		LastLogIndex:       9,
		LastLogTerm:        6,
		Configuration:      configuration(),
		ConfigurationIndex: 7,
	})
	if _, err := a.attacker.Call(a.Context(), "b", rpc.Recipient{Kind: rpc.KindSnapshot}, rpc.Bytes(body)); err == nil {
		t.Error("a snapshot without content was accepted")
	}
	_, body, _ = encodeMessage(appendOf(10))
	if _, err := a.attacker.Transfer(a.Context(), "b", rpc.Recipient{Kind: rpc.KindAppend}, rpc.Bytes(body), nil,
		0); err == nil {
		t.Error("an append was accepted as a transfer")
	}
	a.checkResponsive()
	err := raft.ErrNotLeader
	for deadline := time.Now().Add(10 * time.Second); errors.Is(err, raft.ErrNotLeader) &&
		time.Now().Before(deadline); time.Sleep(time.Millisecond) {
		err = a.raft.Apply([]byte("v"), time.Second).Error() // the node may not be the leader yet
	}
	if err != nil {
		t.Error(err)
	}
}

// Notifications, which get no response, do not count against the memory limit while queued, so they must not
// carry entries.
func TestOneWayAppendWithEntriesIsDropped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := new(network)
		attacker, b := n.Add(t, "a"), n.add(t, "b")
		entries := make(chan int, 2)
		b.fakeRaft(t, func(command any) (any, error) {
			entries <- len(command.(*raft.AppendEntriesRequest).Entries)
			return accept(command)
		})
		stream := attacker.Stream("b", rpc.Recipient{Incarnation: b.Incarnation, Kind: rpc.KindAppend})
		defer stream.Close()
		for _, q := range []*raft.AppendEntriesRequest{appendOf(), appendOf(100)} {
			stream.Notify(appendRequest{testCluster, q})
			synctest.Wait()
		}
		if len(entries) != 1 || <-entries != 0 {
			t.Error("Raft must receive only the one-way append without entries")
		}
	})
}

// The attacker sends messages of every kind with one or two bytes changed. The node may accept bogus
// leaders, voters and entries, but the process must not crash, and Raft must respond as long as it runs.
func TestCorruptMessagesDoNotCrash(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	a := newTarget(t)
	for i := range uint64(400) {
		if a.raft.State() == raft.Shutdown { // a corrupt log entry can shut Raft down
			a = newTarget(t)
		}
		term := 10 + i
		// replaces the node's whole log
		replaceLog := &raft.AppendEntriesRequest{Term: term, LeaderCommitIndex: 3, Entries: []*raft.Log{
			{Term: term, Type: raft.LogNoop}, {Term: term, Type: raft.LogConfiguration, Data: configuration()},
			{Term: term, Data: []byte("x")}}}
		messages := []any{replaceLog, replaceLog, replaceLog, &raft.RequestVoteRequest{Term: term},
			&raft.RequestPreVoteRequest{Term: term}, &raft.TimeoutNowRequest{},
			&raft.InstallSnapshotRequest{
				Term:               term,
				LastLogIndex:       9,
				LastLogTerm:        6,
				Configuration:      configuration(),
				ConfigurationIndex: 7,
				Size:               100,
			}}
		kind, body, content := encodeMessage(messages[i%uint64(len(messages))])
		const headerSize = 2 * 8 // the cluster ID and the term, which stay intact
		if changeable := body[headerSize:]; len(changeable) > 0 {
			for range 1 + r.IntN(2) {
				changeable[r.IntN(len(changeable))] = byte(r.Uint32N(256))
			}
		}
		_ = a.send(kind, body, content)
		if i%10 == 0 {
			a.checkResponsive()
		}
	}
}
