package demo

import (
	"bytes"
	"context"
	"log"
	"net"
	"net/rpc"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/internal/subprocess"
)

// TestMain lets the test binary run as a node of the demo.
func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == NodeCommand {
		if err := ServeNode(context.Background(), os.Args[2:]); err != nil {
			log.Fatal(err)
		}
		return
	}
	m.Run()
}

func TestNodeExitsWhenItsParentDies(t *testing.T) {
	addrs, err := subprocess.FreeAddrs(2)
	if err != nil {
		t.Fatal(err)
	}
	p := &process{args: append([]string{NodeCommand, addrs[0]}, addrs...)}
	if err := p.start(); err != nil {
		t.Fatal(err)
	}
	defer time.AfterFunc(time.Minute, p.Kill).Stop()
	var s imdgo.Stats
	if err := p.Call(t.Context(), "Stats", 0, &s); err != nil {
		t.Fatal(err)
	}
	p.Go("Ready", 0, nil) // waits for a member that does not exist
	_ = p.Client.Close()
	if err := p.Wait(); err != nil {
		t.Errorf("the node exited with: %v", err)
	}
}

// connect returns a fake process whose RPCs are served by receiver.
func connect(t *testing.T, receiver any) *process {
	server := rpc.NewServer()
	if err := server.RegisterName("Node", receiver); err != nil {
		t.Fatal(err)
	}
	ours, theirs := net.Pipe()
	go server.ServeConn(theirs)
	client := rpc.NewClient(ours)
	t.Cleanup(func() { _ = client.Close() })
	return &process{name: "node", Process: &subprocess.Process{Client: client}}
}

func TestVerifyFindsMissingAndRepeatedWrites(t *testing.T) {
	for _, test := range []struct {
		name  string
		spoil func(d *demo, n *Node)
		want  string
	}{
		{"nothing", func(*demo, *Node) {}, ""},
		{"missing", func(d *demo, _ *Node) { d.writes.Add(1) }, "✗ FALSE: 3 of 4 acknowledged writes"},
		{"repeated", func(_ *demo, n *Node) {
			_ = n.Increment(keyOf(2), new(time.Duration))
		}, "✗ FALSE: The cluster applied 4 writes"},
	} {
		t.Run(test.name, func(t *testing.T) {
			cache, err := imdgo.New()
			if err != nil {
				t.Fatal(err)
			}
			defer cache.Close()
			counters, err := imdgo.OpenMap[string, int](cache, "counters")
			if err != nil {
				t.Fatal(err)
			}
			n := &Node{cache: cache, counters: counters}
			var out bytes.Buffer
			d := &demo{out: &out, nodes: []*process{connect(t, n)}}
			for range 3 {
				d.write(d.nodes[0])
			}
			test.spoil(d, n)
			d.verify()
			if d.failed != (test.want != "") || !strings.Contains(out.String(), test.want) {
				t.Errorf("want %q, got\n%s", test.want, &out)
			}
		})
	}
}

// fixedState is a Node whose state never changes.
type fixedState struct{ state State }

func (fixedState) Ready(int, *int) error { return nil }

func (f fixedState) StateHash(_ int, s *State) error { *s = f.state; return nil }

func (fixedState) Stats(int, *imdgo.Stats) error { return nil }

func TestCompareFindsDifferentStates(t *testing.T) {
	for _, hash := range []uint64{7, 8} {
		var out bytes.Buffer
		d := &demo{
			out:   &out,
			nodes: []*process{connect(t, fixedState{State{1, 7}}), connect(t, fixedState{State{1, hash}})},
		}
		d.compare(0)
		if d.failed != (hash != 7) {
			t.Errorf("compare with hashes 7 and %d: wrong verdict, want a failure only if they differ: %s", hash, &out)
		}
	}
}
