package integration

import (
	"bufio"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/manage"
	"github.com/inelpandzic/imdgo/internal/subprocess"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// childEnv makes the test binary run TestChildProcess. It holds the data directory and the addresses of all
// nodes, starting with the child's own.
const childEnv = "IMDGO_DATADIR_CHILD"

// TestChildProcess is the process that TestKilledProcessesKeepAcknowledgedWrites starts. It prints
// the keys of its acknowledged writes.
func TestChildProcess(t *testing.T) {
	spec := strings.Fields(os.Getenv(childEnv))
	if len(spec) < 2 {
		t.Skip("child process of TestKilledProcessesKeepAcknowledgedWrites")
	}
	c, err := imdgo.New(imdgo.WithDataDir(spec[0]), imdgo.WithBindAddr(spec[1]), imdgo.WithMembers(spec[1:]...),
		imdgo.WithMemoryBytes(8<<20))
	ok(t, err)
	defer c.Close()
	for i := 0; ; i++ {
		key := fmt.Sprint(spec[1], " ", i)
		ok(t, c.Set(key, strings.Repeat("x", 5000), imdgo.TTL(time.Hour)))
		fmt.Println("acknowledged", key)
	}
}

// Three processes are killed simultaneously while they write. New nodes then start on their data
// directories.
func TestKilledProcessesKeepAcknowledgedWrites(t *testing.T) {
	testtier.Long(t)
	addrs := []string{freeAddr(t, "127.0.0.1"), freeAddr(t, "127.0.0.1"), freeAddr(t, "127.0.0.1")}
	dir := t.TempDir()
	var mu sync.Mutex // guards acknowledged
	var acknowledged []string
	enough := make(chan struct{})
	var children []*exec.Cmd
	var reading sync.WaitGroup
	for i, addr := range addrs {
		spec := fmt.Sprintf("%s=%s %s %s %s", childEnv, filepath.Join(dir, fmt.Sprint(i)), addr, addrs[(i+1)%3],
			addrs[(i+2)%3])
		cmd := subprocess.Command([]string{spec}, "-test.run=^TestChildProcess$")
		out, err := cmd.StdoutPipe()
		if err == nil {
			err = cmd.Start()
		}
		ok(t, err)
		t.Cleanup(func() { _ = cmd.Process.Kill() })
		children = append(children, cmd)
		reading.Go(func() {
			for lines := bufio.NewScanner(out); lines.Scan(); {
				key, ok := strings.CutPrefix(lines.Text(), "acknowledged ")
				if !ok {
					continue
				}
				mu.Lock()
				acknowledged = append(acknowledged, key)
				if len(acknowledged) == 600 {
					close(enough)
				}
				mu.Unlock()
			}
		})
	}
	select {
	case <-enough:
	case <-time.After(30 * time.Second):
		t.Error("the processes have not acknowledged 600 writes within 30s")
	}
	for _, cmd := range children {
		_ = cmd.Process.Kill()
	}
	reading.Wait()
	for _, cmd := range children {
		_ = cmd.Wait() // it was killed
	}
	nodes := make([]*imdgo.Cache, 3)
	for i, addr := range addrs {
		c, err := imdgo.New(imdgo.WithDataDir(filepath.Join(dir, fmt.Sprint(i))), imdgo.WithBindAddr(addr),
			imdgo.WithMembers(addrs...))
		ok(t, err)
		defer c.Close()
		nodes[i] = c
	}
	for i, c := range nodes {
		ok(t, c.WaitReady(t.Context()))
		imdgotest.Eventually(t, 5*time.Second, func() error {
			for _, key := range acknowledged {
				if _, ok := c.Get(key); !ok {
					return fmt.Errorf("node %d has lost %s, one of %d acknowledged writes", i, key, len(acknowledged))
				}
			}
			return nil
		})
	}
	imdgotest.Eventually(t, 5*time.Second, func() error {
		index, hash := manage.Of(nodes[0]).StateHash()
		for _, c := range nodes[1:] {
			if i, h := manage.Of(c).StateHash(); i != index || h != hash {
				return fmt.Errorf("the state hashes are %016x at index %d, and %016x at index %d", hash, index, h, i)
			}
		}
		return nil
	})
}
