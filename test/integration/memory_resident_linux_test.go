package integration

import (
	"bufio"
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/internal/subprocess"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

var rssFor = flag.Duration("rss", 0,
	"`duration` of the writes of TestResidentMemory, which then also tests three nodes, in cgroups if the system "+
		"permits that; default: one node writes 4 times its budget")

// rssEnv makes the test binary run TestResidentChild. It holds the memory budget, the write rate in bytes
// per second and, for a cluster, the addresses of all nodes, starting with the child's own.
const rssEnv = "IMDGO_RSS_CHILD"

// TestResidentChild is the process that TestResidentMemory starts. It writes values of 16 bytes to 64 KiB,
// and a few of 1 MiB. It prints the number of bytes written and exits when its standard input is closed.
func TestResidentChild(t *testing.T) {
	spec := strings.Fields(os.Getenv(rssEnv))
	if len(spec) < 2 {
		t.Skip("child process of TestResidentMemory")
	}
	budget, err := strconv.ParseInt(spec[0], 10, 64)
	ok(t, err)
	rate, err := strconv.ParseInt(spec[1], 10, 64)
	ok(t, err)
	opts := []imdgo.Option{imdgo.WithMemoryBytes(budget), imdgo.WithTimeout(time.Minute)}
	if len(spec) > 2 {
		opts = append(opts, imdgo.WithBindAddr(spec[2]), imdgo.WithMembers(spec[2:]...))
	}
	c, err := imdgo.New(opts...)
	ok(t, err)
	defer c.Close()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		_, _ = bufio.NewReader(os.Stdin).ReadByte() // blocks until EOF
		cancel()
	}()
	ok(t, c.WaitReady(ctx))
	var written, allowed atomic.Int64
	var writing sync.WaitGroup
	for i := range 16 {
		m, err := imdgo.OpenMap[int, []byte](c, fmt.Sprint("m", i%3))
		ok(t, err)
		random := rand.New(rand.NewPCG(uint64(os.Getpid()), uint64(i)))
		writing.Go(func() { writeMixed(t, ctx, m, random, &written, &allowed) })
	}
	for start := time.Now(); ctx.Err() == nil; {
		select {
		case <-ctx.Done():
		case <-time.After(10 * time.Millisecond):
		}
		allowed.Store(int64(time.Since(start).Seconds() * float64(rate)))
		s := c.Stats()
		fmt.Println("written", written.Load(), "accounted", s.UsedBytes, "evicted", s.Evictions)
	}
	writing.Wait()
	<-ended
}

func writeMixed(t *testing.T, ctx context.Context, m *imdgo.Map[int, []byte], random *rand.Rand, written,
	allowed *atomic.Int64) {
	for ctx.Err() == nil {
		for written.Load() > allowed.Load() && ctx.Err() == nil {
			time.Sleep(time.Millisecond)
		}
		value := make([]byte, 16<<random.IntN(13))
		if random.IntN(200) == 0 {
			value = make([]byte, 1<<20-16)
		}
		if err := m.Set(ctx, random.IntN(1_000_000), value, imdgo.TTL(time.Hour)); err != nil && ctx.Err() == nil {
			t.Error(err)
			return
		}
		written.Add(int64(len(value)))
	}
}

// A process with GOMEMLIMIT = 1.10 × budget + 48 MiB stays within that limit during writes, as docs/memory.md
// promises. File-backed pages do not count, because the kernel can reclaim them.
//
// This command measures the total memory, and the accuracy of the accounting:
//
//	IMDGO_LONG=1 go test -run 'TestResidentMemory|TestAccountedBytes' -v ./test/integration -rss=25s
func TestResidentMemory(t *testing.T) {
	testtier.Long(t)
	if raceDetector {
		t.Skip("the race detector needs more memory")
	}
	t.Run("one node", func(t *testing.T) { testResidentMemory(t, 1, 128<<20, 64, *rssFor) })
	if *rssFor > 0 {
		t.Run("three nodes", func(t *testing.T) { testResidentMemory(t, 3, 256<<20, 16, *rssFor) })
	}
}

// testResidentMemory runs count nodes for the given duration. Together, they write budget × times bytes per
// minute.
func testResidentMemory(t *testing.T, count int, budget, times int64, duration time.Duration) {
	limit := budget*11/10 + 48<<20
	var addrs []string
	for range count {
		addrs = append(addrs, freeAddr(t, "127.0.0.1"))
	}
	var nodes []*residentNode
	for i := range count {
		spec := fmt.Sprint(budget, budget*times/60/int64(count))
		if count > 1 {
			spec += " " + strings.Join(append(addrs[i:i+1:i+1], addrs...), " ")
		}
		nodes = append(nodes, startResident(t, spec, limit, duration > 0))
	}
	start, total := time.Now(), int64(0)
	for deadline := start.Add(duration + 60*time.Second); time.Now().Before(deadline); {
		total = 0
		for _, n := range nodes {
			total += n.written.Load()
			n.sample(t)
		}
		if time.Since(start) >= duration && total >= 4*budget {
			break
		}
		time.Sleep(20 * time.Millisecond)
	}
	rate := float64(total) / float64(budget) / time.Since(start).Minutes()
	if rate < 4 {
		t.Errorf("the nodes wrote %.1f times the budget per minute, want at least 4", rate)
	}
	for i, n := range nodes {
		t.Logf("node %d: budget %d MiB, written %.0f times per minute; up to %.1f MiB resident, and %.1f MiB of "+
			"files; GOMEMLIMIT %.1f MiB; %v",
			i, budget>>20, rate, inMiB(n.peakAnon), inMiB(n.peakFile), inMiB(limit), n.last.Load())
		if n.peakAnon > limit {
			t.Errorf("node %d: up to %.1f MiB resident, GOMEMLIMIT is %.1f MiB", i, inMiB(n.peakAnon), inMiB(limit))
		}
	}
}

func inMiB(bytes int64) float64 { return float64(bytes) / (1 << 20) }

// residentNode is a child process that runs a node.
type residentNode struct {
	status             string // the path of /proc/PID/status
	written            atomic.Int64
	last               atomic.Value // the last line that the process printed
	peakAnon, peakFile int64        // peak anonymous and file-backed resident memory
}

// startResident starts a child process. If useCgroup is set, it runs in a cgroup whose limit is 10/9 of
// GOMEMLIMIT.
func startResident(t *testing.T, spec string, limit int64, useCgroup bool) *residentNode {
	cmd := subprocess.Command([]string{rssEnv + "=" + spec, "GOGC=100", fmt.Sprint("GOMEMLIMIT=", limit)},
		"-test.run=^TestResidentChild$")
	in, err := cmd.StdinPipe()
	ok(t, err)
	out, err := cmd.StdoutPipe()
	ok(t, err)
	cmd.Stderr = cmd.Stdout
	ok(t, cmd.Start())
	pid := cmd.Process.Pid
	n := &residentNode{status: fmt.Sprintf("/proc/%d/status", pid)}
	outputDone := make(chan struct{})
	go func() {
		defer close(outputDone)
		n.listen(t, bufio.NewScanner(out))
	}()
	cleanup := func() {}
	t.Cleanup(func() {
		_ = in.Close()
		timer := time.AfterFunc(20*time.Second, func() { _ = cmd.Process.Kill() })
		defer timer.Stop()
		<-outputDone
		if err := cmd.Wait(); err != nil {
			t.Errorf("process %d: %v, after %v", pid, err, n.last.Load())
		}
		cleanup()
	})
	if useCgroup {
		cleanup = confine(t, pid, limit*10/9)
	}
	return n
}

func (n *residentNode) listen(t *testing.T, lines *bufio.Scanner) {
	for lines.Scan() {
		var written int64
		if _, err := fmt.Sscanf(lines.Text(), "written %d", &written); err == nil {
			n.written.Store(written)
			n.last.Store(lines.Text())
		} else if lines.Text() != "PASS" {
			t.Log(lines.Text())
		}
	}
}

// sample reads the resident memory of the process.
func (n *residentNode) sample(t *testing.T) {
	status, err := os.ReadFile(n.status)
	if err != nil {
		t.Fatalf("process exited after printing %q: %v", n.last.Load(), err)
	}
	for line := range strings.Lines(string(status)) {
		var kib int64
		if _, err := fmt.Sscanf(line, "RssAnon: %d kB", &kib); err == nil {
			n.peakAnon = max(n.peakAnon, kib<<10)
		} else if _, err := fmt.Sscanf(line, "RssFile: %d kB", &kib); err == nil {
			n.peakFile = max(n.peakFile, kib<<10)
		}
	}
}

// confine moves a process into a new memory-limited cgroup under the test's own, if the system permits it.
// Call cleanup after the process has exited.
func confine(t *testing.T, pid int, limit int64) (cleanup func()) {
	own, err := os.ReadFile("/proc/self/cgroup")
	ok(t, err)
	dir, file := "", ""
	for line := range strings.Lines(string(own)) {
		parts := strings.SplitN(strings.TrimSpace(line), ":", 3)
		switch {
		case len(parts) < 3:
		case parts[1] == "memory":
			dir, file = filepath.Join("/sys/fs/cgroup/memory", parts[2]), "memory.limit_in_bytes"
		case parts[1] == "" && dir == "":
			dir, file = filepath.Join("/sys/fs/cgroup", parts[2]), "memory.max"
		}
	}
	dir = filepath.Join(dir, fmt.Sprint("imdgo-test-", pid))
	if err := os.Mkdir(dir, 0o755); err != nil {
		t.Logf("without a cgroup: %v", err)
		return func() {}
	}
	cleanup = func() {
		if err := os.Remove(dir); err != nil {
			t.Error(err)
		}
	}
	if err := os.WriteFile(filepath.Join(dir, file), fmt.Append(nil, limit), 0); err != nil {
		t.Logf("without a cgroup: %v", err) // cgroup v2 requires a parent without processes
		return cleanup
	}
	if err := os.WriteFile(filepath.Join(dir, "cgroup.procs"), fmt.Append(nil, pid), 0); err != nil {
		t.Logf("without a cgroup: %v", err)
		return cleanup
	}
	t.Logf("process %d is in a cgroup of %.1f MiB", pid, inMiB(limit))
	return cleanup
}
