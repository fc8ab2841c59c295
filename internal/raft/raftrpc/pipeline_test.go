package raftrpc

import (
	"errors"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
)

// follower is the node at the other end of a pipeline.
type follower struct {
	*node
	mu  sync.Mutex // guards got
	got []raft.AppendEntriesRequest
}

// pipelineTo returns a pipeline from node a to node b, whose responses come from respond. The test consumes
// the responses in place of Raft.
func pipelineTo(t *testing.T, n *network, respond func(any) (any, error)) (*pipeline, *follower) {
	t.Helper()
	a, f := n.add(t, "a"), &follower{node: n.add(t, "b")}
	f.fakeRaft(t, func(q any) (any, error) {
		f.mu.Lock()
		f.got = append(f.got, *q.(*raft.AppendEntriesRequest))
		f.mu.Unlock()
		return respond(q)
	})
	p, err := a.AppendEntriesPipeline("b", f.LocalAddr())
	if err != nil {
		t.Fatal(err)
	}
	return p.(*pipeline), f
}

// requests returns the requests that have arrived since the last call.
func (f *follower) requests() []raft.AppendEntriesRequest {
	synctest.Wait()
	f.mu.Lock()
	defer f.mu.Unlock()
	defer func() { f.got = nil }()
	return slices.Clone(f.got)
}

func (p *pipeline) isClosed() bool {
	synctest.Wait()
	return p.closed.Load()
}

// nthRequest returns the nth of a series of single-entry requests.
func nthRequest(n int) *raft.AppendEntriesRequest {
	q := appendOf(10)
	q.PrevLogEntry += uint64(n)
	q.Entries[0].Index += uint64(n)
	return q
}

// The pipeline must keep working while its connections break repeatedly.
func TestPipelineSurvivesReconnects(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := new(network)
		p, f := pipelineTo(t, n, accept)
		for i := range 100 {
			if _, err := p.AppendEntries(nthRequest(i), new(raft.AppendEntriesResponse)); err != nil {
				t.Fatal(err)
			}
			if i%7 == 0 {
				n.Break()
			}
			if x := <-p.Consumer(); x.Error() != nil || !x.Response().Success {
				t.Fatalf("response to request %d = %+v, %v; want success", i, x.Response(), x.Error())
			}
		}
		last := uint64(0)
		for _, q := range f.requests() {
			if q.PrevLogEntry > last+1 && last > 0 {
				t.Errorf("requests out of order: PrevLogEntry %d followed %d", q.PrevLogEntry, last)
			}
			last = max(last, q.PrevLogEntry)
		}
	})
}

func TestPipelineDepthIsLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		forever := make(chan struct{})
		defer close(forever)
		p, _ := pipelineTo(t, new(network), func(any) (any, error) { <-forever; return nil, nil })
		sent := make(chan int, 10)
		start := time.Now()
		go func() {
			defer close(sent)
			for i := 0; ; i++ {
				if _, err := p.AppendEntries(nthRequest(i), new(raft.AppendEntriesResponse)); err != nil {
					return
				}
				sent <- i
			}
		}()
		synctest.Wait()
		if len(sent) != pipelineDepth {
			t.Errorf("%d requests in flight, want %d", len(sent), pipelineDepth)
		}
		for range sent {
		}
		if took := time.Since(start); took != appendTimeout || !p.isClosed() {
			t.Errorf("the pipeline shut down after %v, want appendTimeout", took)
		}
	})
}

// A pipeline shuts down after a rejection, a later term or an error. Raft receives rejections but not
// errors; see appendFuture.complete.
func TestPipelineShutsDownAfterFailure(t *testing.T) {
	for name, c := range map[string]struct {
		respond   func(any) (any, error)
		running   bool
		delivered int
	}{
		"success":     {accept, true, 1},
		"a rejection": {func(any) (any, error) { return &raft.AppendEntriesResponse{Term: 7}, nil }, false, 1},
		"a later term": {func(any) (any, error) {
			return &raft.AppendEntriesResponse{
				Term:    8,
				Success: true,
			}, nil
		}, false, 1},
		"an error": {func(any) (any, error) { return nil, errors.New("no") }, false, 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p, _ := pipelineTo(t, new(network), c.respond)
				if _, err := p.AppendEntries(nthRequest(0), new(raft.AppendEntriesResponse)); err != nil {
					t.Fatal(err)
				}
				if p.isClosed() == c.running || len(p.completed) != c.delivered {
					t.Errorf("running = %v with %d responses, want %v with %d", !p.isClosed(), len(p.completed),
						c.running, c.delivered)
				}
				if _, err := p.AppendEntries(nthRequest(1),
					new(raft.AppendEntriesResponse)); (err == nil) != c.running {
					t.Errorf("next AppendEntries() = %v, want success = %v", err, c.running)
				}
			})
		})
	}
}

func TestPipelineShutsDownWithTransport(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, _ := pipelineTo(t, new(network), accept)
		_ = p.transport.Close()
		if !p.isClosed() || len(p.transport.Commits.pipelines) > 0 {
			t.Error("the pipeline outlived its transport")
		}
	})
}

// A large entry is fragmented, but must stay in order with the requests around it.
func TestLargeEntryStaysInOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, f := pipelineTo(t, new(network), func(q any) (any, error) { time.Sleep(time.Second); return accept(q) })
		for i := range 9 {
			q := nthRequest(i)
			if i%3 == 1 {
				q.Entries[0].Data = make([]byte, 3<<20)
			}
			if _, err := p.AppendEntries(q, new(raft.AppendEntriesResponse)); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(time.Minute)
		var order []uint64
		for _, q := range f.requests() {
			order = append(order, q.Entries[0].Index)
		}
		if len(order) != 9 || !slices.IsSorted(order) {
			t.Errorf("entries arrived as %v, want 9 in ascending order", order)
		}
	})
}

// The pipeline must stay open while it is full for much longer than appendTimeout, as long as the follower
// keeps receiving fragments.
func TestPipelineSurvivesSlowEntry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := new(network)
		n.Rate = 100_000
		p, f := pipelineTo(t, n, accept)
		for i := range pipelineDepth + 1 {
			q := nthRequest(i)
			if i == 0 {
				q.Entries[0].Data = make([]byte, 2<<20)
			}
			if _, err := p.AppendEntries(q, new(raft.AppendEntriesResponse)); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(time.Second)
		if got := f.requests(); len(got) != pipelineDepth+1 || p.transport.SendProgress(f.cfg.Self) != 0 {
			t.Errorf("got %d requests, SendProgress() = %d; want pipelineDepth+1 and 0", len(got),
				p.transport.SendProgress(f.cfg.Self))
		}
	})
}

// When a pipeline shuts down, Raft must resend the requests in flight, which it can do only after closing
// the pipeline. Close therefore signals Changed again, unless the follower never responded.
func TestCloseSignalsOnlyIfFollowerResponded(t *testing.T) {
	for name, responses := range map[string]int{"after a response": 1, "without a response": 0} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p, _ := pipelineTo(t, new(network), accept)
				<-p.transport.Commits.Changed // the pipeline opened
				for i := range responses {
					if _, err := p.AppendEntries(nthRequest(i), new(raft.AppendEntriesResponse)); err != nil {
						t.Fatal(err)
					}
				}
				synctest.Wait()
				p.shutdown()
				<-p.transport.Commits.Changed // the pipeline shut down
				if err := p.Close(); err != nil {
					t.Error(err)
				}
				if reported := len(p.transport.Commits.Changed) > 0; reported != (responses > 0) {
					t.Errorf("Close signaled Changed = %v, want %v", reported, responses > 0)
				}
			})
		})
	}
}

func TestFollowersAreNotifiedOfCommits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, f := pipelineTo(t, new(network), accept)
		notify := func(index uint64) { p.transport.Commits.Notify(protocol.LogPosition{Index: index, Term: 6}) }
		send := func(index, commit uint64) {
			t.Helper()
			q := &raft.AppendEntriesRequest{
				Term:              7,
				PrevLogEntry:      index - 1,
				PrevLogTerm:       6,
				LeaderCommitIndex: commit,
				Entries:           []*raft.Log{{Index: index, Term: 6}},
			}
			if _, err := p.AppendEntries(q, new(raft.AppendEntriesResponse)); err != nil {
				t.Fatal(err)
			}
			synctest.Wait()
		}
		expect := func(name string, want ...[3]uint64) {
			t.Helper()
			var got [][3]uint64 // index and term of the previous entry, and the commit index
			for _, q := range f.requests() {
				got = append(got, [3]uint64{q.PrevLogEntry, q.PrevLogTerm, q.LeaderCommitIndex})
			}
			if !slices.Equal(got, want) {
				t.Errorf("%s: got the requests %v, want %v", name, got, want)
			}
		}
		notify(4)
		expect("no entry has been sent")
		send(4, 3)
		expect("committed after Raft had made the request", [3]uint64{3, 6, 3}, [3]uint64{4, 6, 4})
		notify(4)
		expect("notified before")
		send(5, 4)
		notify(5)
		expect("sent, then committed", [3]uint64{4, 6, 4}, [3]uint64{5, 6, 5})
		notify(6)
		expect("committed before it is sent")
		send(6, 6)
		expect("the entry has the commit index", [3]uint64{5, 6, 6})
		if err := p.Close(); err != nil {
			t.Error(err)
		}
		notify(7)
		expect("the pipeline is closed")
	})
}

// A follower must be notified of an entry that the other followers commit while it is still being sent.
func TestCommitDuringSendIsNotified(t *testing.T) {
	for name, size := range map[string]int{"small entry": 10, "large entry": rpc.MaxBody + 1} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p, f := pipelineTo(t, new(network), accept)
				p.transport.Commits.Notify(protocol.LogPosition{Index: 5, Term: 6})
				if _, err := p.AppendEntries(appendOf(size), new(raft.AppendEntriesResponse)); err != nil {
					t.Fatal(err)
				}
				if got := f.requests(); len(got) != 2 || got[1].LeaderCommitIndex != 5 {
					t.Errorf("the follower received %d requests, want the entry and then its commit", len(got))
				}
			})
		})
	}
}

// Responses may arrive out of order, but Raft must receive them in request order; see pipeline.deliver.
func TestResponsesAreDeliveredInOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := new(network)
		a, b := n.add(t, "a"), n.add(t, "b")
		p, err := a.AppendEntriesPipeline("b", b.LocalAddr())
		if err != nil {
			t.Fatal(err)
		}
		var rpcs [pipelineDepth]raft.RPC
		for i := range rpcs {
			if _, err := p.AppendEntries(nthRequest(i), new(raft.AppendEntriesResponse)); err != nil {
				t.Fatal(err)
			}
			rpcs[i] = <-b.Consumer()
		}
		for i := range rpcs {
			rpc := rpcs[len(rpcs)-1-i]
			rpc.Respond(accept(rpc.Command))
			synctest.Wait()
		}
		for i := range rpcs {
			if x := <-p.Consumer(); x.Request().PrevLogEntry != nthRequest(i).PrevLogEntry {
				t.Errorf("response %d is out of order: its request has PrevLogEntry %d", i, x.Request().PrevLogEntry)
			}
		}
	})
}

// When Raft passes more entries than fit in one message, the pipeline sends several, and Raft receives a
// single response.
func TestPipelineSplitsLargeRequests(t *testing.T) {
	for name, c := range map[string]struct {
		rejected uint64 // PrevLogEntry of the first message to reject; 0 for none
		want     bool
	}{
		"accepted":                       {0, true},
		"the second message is rejected": {5, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p, f := pipelineTo(t, new(network), func(command any) (any, error) {
					if q := command.(*raft.AppendEntriesRequest); c.rejected != 0 && q.PrevLogEntry >= c.rejected {
						return &raft.AppendEntriesResponse{Term: q.Term, LastLog: c.rejected}, nil
					}
					return accept(command)
				})
				q := &raft.AppendEntriesRequest{Term: 7, PrevLogEntry: 2, PrevLogTerm: 6}
				for i := range uint64(20) {
					q.Entries = append(q.Entries, &raft.Log{Index: 3 + i, Term: 7, Data: make([]byte, 90_000)})
				}
				go func() { _, _ = p.AppendEntries(q, new(raft.AppendEntriesResponse)) }()
				x := <-p.Consumer()
				if x.Error() != nil || x.Response().Success != c.want {
					t.Errorf("got response %+v, %v; want Success = %v", x.Response(), x.Error(), c.want)
				}
				if c.want && x.Request() != q {
					t.Error("the response belongs to another request")
				}
				next := uint64(3)
				for _, got := range f.requests() {
					if len(appendRequest{0, &got}.AppendTo(nil)) > rpc.MaxBody || got.PrevLogEntry != next-1 {
						t.Errorf("a message with %d entries after entry %d, want the one after entry %d",
							len(got.Entries), got.PrevLogEntry, next-1)
					}
					next += uint64(len(got.Entries))
				}
				if c.want && next != 23 {
					t.Errorf("the follower has the entries up to %d, want 22", next-1)
				}
				if len(p.Consumer()) > 0 {
					t.Error("Raft received two responses to one request")
				}
			})
		})
	}
}
