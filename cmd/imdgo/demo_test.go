package main

import (
	"bytes"
	"net"
	"net/http"
	"net/rpc"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// brokenNode is an environment variable that makes every node of a demo fail.
const brokenNode = "IMDGO_TEST_BROKEN_NODE"

// TestMain makes the test binary a demo, and a node of a demo.
func TestMain(m *testing.M) {
	if len(os.Args) == 1 || strings.HasPrefix(os.Args[1], "-") {
		os.Exit(m.Run())
	}
	if os.Args[1] == nodeCommand && os.Getenv(brokenNode) != "" {
		println("the node is broken")
		os.Exit(exitFailed)
	}
	main()
}

func TestDemo(t *testing.T) {
	testtier.Long(t)
	out, err := exec.Command(os.Args[0], "demo").CombinedOutput()
	t.Logf("%s", out)
	if err != nil {
		t.Error(err)
	}
	if bytes.ContainsAny(out, "\x1b\r") {
		t.Error("control codes in the output")
	}
}

func TestDemoFailsWhenANodeFails(t *testing.T) {
	cmd := exec.Command(os.Args[0], "demo")
	cmd.Env = append(os.Environ(), brokenNode+"=1")
	out, _ := cmd.CombinedOutput()
	if code := cmd.ProcessState.ExitCode(); code != exitFailed {
		t.Errorf("exit code %d", code)
	}
	if text := string(out); !strings.Contains(text, "✗ node 1: Ready: ") ||
		!strings.Contains(text, "the node is broken") {
		t.Errorf("the output does not tell the reason:\n%s", text)
	}
}

func TestNodeEndsWhenItsParentDies(t *testing.T) {
	addrs, err := freeAddrs(2)
	if err != nil {
		t.Fatal(err)
	}
	p := &process{args: append([]string{nodeCommand, addrs[0]}, addrs...)}
	if err := p.start(); err != nil {
		t.Fatal(err)
	}
	defer time.AfterFunc(time.Minute, p.kill).Stop()
	var s imdgo.Stats
	if err := p.node.Call("Node.Stats", 0, &s); err != nil {
		t.Fatal(err)
	}
	p.node.Go("Node.Ready", 0, new(int), nil) // waits for a member that does not exist
	_ = p.node.Close()
	if err := p.cmd.Wait(); err != nil {
		t.Errorf("the node ended with: %v", err)
	}
}

// connect returns a process that is served by receiver.
func connect(t *testing.T, receiver any) *process {
	server := rpc.NewServer()
	if err := server.RegisterName("Node", receiver); err != nil {
		t.Fatal(err)
	}
	ours, theirs := net.Pipe()
	go server.ServeConn(theirs)
	client := rpc.NewClient(ours)
	t.Cleanup(func() { _ = client.Close() })
	return &process{name: "node", node: client}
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
			_ = n.Set(Write{Key: keyOf(2), Value: valueOf(keyOf(2))}, new(time.Duration))
		}, "✗ FALSE: The cluster applied 4 writes"},
	} {
		t.Run(test.name, func(t *testing.T) {
			cache, err := imdgo.New()
			if err != nil {
				t.Fatal(err)
			}
			defer cache.Close()
			entries, err := imdgo.OpenMap[string, string](cache, "demo")
			if err != nil {
				t.Fatal(err)
			}
			n := &Node{cache: cache, entries: entries}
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
			t.Errorf("hashes 7 and %d: %s", hash, &out)
		}
	}
}

func TestConsoleDemoLivesUntilItsEnd(t *testing.T) {
	testtier.Standard(t)
	cmd := exec.Command(os.Args[0], "demo", "-console")
	var out output
	cmd.Stdout, cmd.Stderr = &out, &out
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	defer cmd.Process.Kill()
	var address string
	for begun := time.Now(); address == ""; time.Sleep(pause) {
		if _, rest, ok := strings.Cut(out.String(), "Open "); ok {
			address, _, _ = strings.Cut(rest, " ")
		} else if time.Since(begun) > patience {
			t.Fatalf("no address in the output:\n%s", &out)
		}
	}
	for _, path := range []string{"/", "/v1/status"} {
		answer, err := http.Get(address + path)
		if err != nil {
			t.Fatal(err)
		}
		answer.Body.Close()
		if answer.StatusCode != http.StatusOK {
			t.Errorf("%s has the status %d", path, answer.StatusCode)
		}
	}
	if err := cmd.Process.Signal(os.Interrupt); err != nil {
		t.Fatal(err)
	}
	if err := cmd.Wait(); err != nil {
		t.Errorf("%v:\n%s", err, &out)
	}
}
