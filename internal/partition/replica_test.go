package partition

import (
	"bytes"
	"context"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/inelpandzic/imdgo/internal/clock"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/membership"
	"github.com/inelpandzic/imdgo/internal/membership/discovery"
	"github.com/inelpandzic/imdgo/internal/membership/health"
	"github.com/inelpandzic/imdgo/internal/memory"
	"github.com/inelpandzic/imdgo/internal/placement"
	"github.com/inelpandzic/imdgo/internal/raft/group"
	"github.com/inelpandzic/imdgo/internal/telemetry/eventlog"
	"github.com/inelpandzic/imdgo/internal/testutil/rpctest"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// process is a node with one partition. The test plays the coordinator: it sends the requests, and delivers
// the table's rows.
type process struct {
	*testing.T
	*Partition
	node   *rpctest.Node
	member *membership.Member
	name   string
	log    hclog.Logger

	mu      sync.Mutex // guards failure
	failure error      // the error that would have stopped the node
}

// start starts a node. dir is the directory for the partition's files, or "".
func start(t *testing.T, net *rpctest.Net, name, dir string) *process {
	t.Helper()
	p := &process{T: t, node: net.Add(t, name), name: name, log: hclog.NewNullLogger()}
	p.boot(dir)
	return p
}

// boot creates the node's metadata group, as a cluster of one, and its partition.
func (p *process) boot(dir string) {
	p.Helper()
	budget := memory.NewBudget(2<<20, false)
	metadata := group.NewMetadata(group.MetadataConfig{
		Timeout: time.Second,
		Budget:  budget,
		Fail:    p.fail,
		Log:     p.log,
		Source:  clock.System{},
	})
	id := &group.Identity{Name: p.name, Incarnation: p.node.Incarnation}
	id.SetCluster(7) // shared by all nodes
	replica, err := metadata.Start(id, p.node.Pool)
	if err != nil {
		p.Fatal(err)
	}
	p.member = membership.New(membership.Config{
		MaxVoters: 1, Seeds: discovery.NewSeeds(discovery.Host{}, nil),
		Pool:     p.node.Pool,
		Log:      p.log,
		Process:  new(membership.Process),
		Now:      time.Now,
		Reporter: noReport{},
	}, replica)
	replica.Run(p.member)
	if err := p.member.Start(); err != nil {
		p.Fatal(err)
	}
	parts := New(Config{Metadata: metadata, Source: clock.System{}, Timeout: time.Second, Percent: 50,
		Dir: dir, Fail: p.fail, Log: p.log})
	parts.member.Store(p.member)
	q := parts.ensurePartitions(1)[0]
	p.Partition = q
	p.Cleanup(func() {
		q.discard()
		metadata.Stop()
		parts.Close(nil, nil)
		parts.Wait()
	})
}

// restart simulates a restart of the node's process.
func (p *process) restart() {
	p.Helper()
	p.discard()
	p.owner.cfg.Metadata.Stop()
	p.boot(p.owner.cfg.Dir)
}

func (p *process) fail(reason error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.failure = reason
}

// wantFailure checks that the node failed with reason, or did not fail if reason is "".
func (p *process) wantFailure(reason string) {
	p.Helper()
	p.mu.Lock()
	defer p.mu.Unlock()
	if reason == "" != (p.failure == nil) || !strings.Contains(fmt.Sprint(p.failure), reason) {
		p.Errorf("%s failed with %v, want %q", p.name, p.failure, reason)
	}
}

func (p *process) id() processID { return p.owner.self(p.member) }

// onSeal, onReceive and onTransfer serve the requests of a metadata leader: to stop a replica permanently,
// to start a non-voting replica, and to replicate to one.
func (p *process) onSeal(epoch uint64, followers ...processID) sealResult {
	return p.sealForPeer(p.Context(), epoch, followers)
}

func (p *process) onReceive(epoch uint64) { _ = p.startLearner(p.Context(), p.member, epoch) }

func (p *process) onTransfer(epoch uint64, node processID) (caughtUp bool) {
	caughtUp, _ = p.addLearner(epoch, node)
	return caughtUp
}

// deliver makes the nodes apply a row.
func deliver(r placement.Row, nodes ...*process) {
	for _, p := range nodes {
		p.applyRow(p.Context(), p.member, &row{Row: r, Limits: limits{Entries: 1 << 20, MaxLogEntry: 1 << 18}})
	}
}

func (p *process) set(keys ...string) {
	p.Helper()
	for _, key := range keys {
		outcome, err := p.Do(p.Context(), 10, func(dst []byte, timeout uint64) []byte {
			return command.AppendSet(dst, command.Set, timeout, command.Target{Name: "m"}, key, command.TTL{},
				[]byte("v"), nil)

		})
		if err != nil || outcome.Code != command.Applied {
			p.Fatalf("writing %s: %+v, %v", key, outcome, err)
		}
	}
}

func (p *process) wantEntries(n int) {
	p.Helper()
	if got := p.State.Account().Entries; got != n {
		p.Errorf("%s has %d entries, want %d", p.name, got, n)
	}
}

// move transfers the partition from a to b and seals both replicas. It returns the next row.
func move(a, b *process, r placement.Row) placement.Row {
	a.Helper()
	b.onReceive(r.Epoch)
	for !a.onTransfer(r.Epoch, b.id()) {
		time.Sleep(time.Millisecond)
	}
	reports := []placement.Report{a.onSeal(r.Epoch, b.id()).Log, b.onSeal(r.Epoch).Log}
	next, ok := r.Next([]processID{b.id()}, reports)
	if !ok || !slices.Equal(next.Voters, []processID{b.id()}) {
		a.Fatalf("Next() = %+v, %v; want the new node as the only voter", next, ok)
	}
	return next
}

// firstRow returns the placement of a new, empty partition on the given nodes.
func firstRow(voters ...*process) placement.Row {
	r := placement.Row{Epoch: 1, Start: emptyStart(1)}
	for _, p := range voters {
		r.Voters = append(r.Voters, p.id())
	}
	return r
}

// One coordinator has moved the partition to b, and is about to write the next row. Another, with an older
// view, tells b to receive the partition.
func TestSealedReplicaSurvivesStaleTransfer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var net rpctest.Net
		a, b := start(t, &net, "a:1", ""), start(t, &net, "b:1", "")
		first := firstRow(a)
		deliver(first, a, b)
		a.set("1", "2", "3")
		next := move(a, b, first)
		b.onReceive(1)
		deliver(next, a, b)
		b.wantFailure("")
		b.set("4")
		b.wantEntries(4)
	})
}

// A coordinator moves the partition from a to c. It seals c's replica, but cannot reach a. The next
// coordinator must not wait for c to catch up, because c is sealed for this epoch.
func TestOneSealedReplicaForcesNewEpoch(t *testing.T) {
	c := &coordinator{leaderlessSince: make(map[int]time.Time), transfers: map[int]processID{0: "c"}}
	cv := &clusterView{liveNodes: []placement.Member{{ID: "a"}, {ID: "c"}}, wantNodes: [][]processID{{"c"}}}
	cv.replicas = map[processID][]health.Replica{
		"a": {{Epoch: 3, Present: true, IsLeader: true, Used: 1}}, // too large for c
		"c": {{Epoch: 3, Sealed: true}},
	}
	if !c.stepPartition(t.Context(), cv, 0, &row{Epoch: 3, Voters: []processID{"a"}}) {
		t.Error("stepPartition = false, want true")
	}
}

// Node b has received the partition, but restarts before writing it to disk, and then sees the old row
// first. It must not start the next epoch empty.
func TestRestartBeforeTheNextRow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var net rpctest.Net
		a, b := start(t, &net, "a:1", t.TempDir()), start(t, &net, "b:1", t.TempDir())
		first := firstRow(a)
		deliver(first, a, b)
		a.set("1", "2", "3")
		next := move(a, b, first)
		b.restart()
		deliver(first, b)
		deliver(next, b)
		b.wantFailure("")
		if s := b.status(); s.Present || !s.Sealed || !b.onSeal(next.Epoch).Missing {
			t.Errorf("b.status() = %+v, want a sealed and missing replica", s)
		}
	})
}

// While the node is down, one of a replica's files is corrupted, or all are removed. The node must resume
// with an intact replica, or report it missing.
func TestCorruptReplicaFiles(t *testing.T) {
	testtier.Standard(t)
	damages := map[string]func(string) error{
		"truncated": func(path string) error { return os.Truncate(path, 9000) },
		"noise":     func(path string) error { return os.WriteFile(path, bytes.Repeat([]byte("noise"), 9000), 0o600) },
		"missing":   os.Remove,
		"all files": func(path string) error { return os.RemoveAll(filepath.Dir(path)) },
	}
	for name, damage := range damages {
		synctest.Test(t, func(t *testing.T) {
			var net rpctest.Net
			a := start(t, &net, "a:1", t.TempDir())
			for epoch := uint64(1); ; epoch++ {
				r := firstRow(a)
				r.Epoch, r.Start = epoch, emptyStart(epoch)
				deliver(r, a)
				a.set("1", "2", "3")
				end, files := a.Replica().LastPosition(), a.listFiles(epoch)
				a.discard()
				if epoch > uint64(len(files)) {
					break
				}
				if err := damage(files[epoch-1]); err != nil {
					t.Fatal(err)
				}
				a.restart()
				a.applyRow(t.Context(), a.member, &row{Row: r, Started: true})
				a.wantFailure("")
				result := a.onSeal(epoch)
				last := result.Log.End()
				intact := last.Index == end.Index
				if last.Term > end.Term { // the only voter already elected itself, and appended a no-op
					intact = last.Index > end.Index
				}
				if !result.Missing && !intact {
					t.Errorf("%s: %s: log ended at %v, but the seal result is %+v", name,
						files[epoch-1], end, result)
				}
			}
		})
	}
}

func (p *process) listFiles(epoch uint64) (files []string) {
	p.Helper()
	err := filepath.WalkDir(p.epochDir(epoch), func(path string, e fs.DirEntry, err error) error {
		if err == nil && !e.IsDir() {
			files = append(files, path)
		}
		return err
	})
	if err != nil {
		p.Fatal(err)
	}
	return files
}

// stuckLogger blocks Raft when it steps down, as a stalled disk would.
type stuckLogger struct {
	hclog.Logger
	stuck <-chan struct{}
}

func (l stuckLogger) Named(string) hclog.Logger { return l }
func (l stuckLogger) With(...any) hclog.Logger  { return l }

func (l stuckLogger) Log(_ hclog.Level, message string, _ ...any) {
	if strings.HasPrefix(message, "lost leadership") {
		<-l.stuck
	}
}

// The next epoch must start even if the previous replica takes longer to stop than Stop waits for it.
func TestReplicaStopsLate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var net rpctest.Net
		stuck, free := context.WithTimeout(t.Context(), 20*time.Second)
		defer free()
		a := start(t, &net, "a:1", "")
		a.log = stuckLogger{a.log, stuck.Done()}
		a.restart()
		first := firstRow(a)
		deliver(first, a)
		a.set("1", "2", "3")
		end := a.Replica().LastPosition()
		deliver(placement.Row{
			Epoch:  2,
			Voters: first.Voters,
			Start:  end,
		}, a)
		a.wantFailure("")
		a.set("4")
		a.wantEntries(4)
	})
}

// noReport is a reporter that returns empty reports.
type noReport struct{}

func (noReport) Stats() *health.Stats              { return nil }
func (noReport) ReplicaStats() health.ReplicaStats { return health.ReplicaStats{} }
func (noReport) DiskWait() (_, _ time.Duration)    { return 0, 0 }
func (noReport) EventLog() *eventlog.Log           { return eventlog.New(0) }
