//go:build linux

package test

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/inelpandzic/imdgo/imdgotest"
)

// instance is an instance of the service, which successive processes run.
type instance struct {
	*process
	addr    string
	command func() *exec.Cmd
	// traffic acts as a load balancer. It is locked while the instance is out of service, and requests hold a read
	// lock.
	traffic sync.RWMutex
	killed  atomic.Bool // requests may fail
}

// startInstances starts a cluster of three instances, on SQLite if databaseURL is empty.
func startInstances(t *testing.T, databaseURL string) []*instance {
	program, dir, port := build(t, ".."), t.TempDir(), freePorts(t, 6)
	members := []string{loopback(port + 3), loopback(port + 4), loopback(port + 5)}
	var all []*instance
	for i, node := range members {
		in := &instance{addr: loopback(port + i)}
		in.command = func() *exec.Cmd {
			cmd := exec.Command(program, "-http", in.addr, "-node", node, "-members", strings.Join(members, ","))
			cmd.Dir = dir
			cmd.Env = append(os.Environ(), "DATABASE_URL="+databaseURL,
				"CACHE_SECRET=the secret of the tests, which protects nothing")
			return cmd
		}
		in.process = start(t, in.command())
		all = append(all, in)
	}
	for _, in := range all {
		in.awaitReady(t)
	}
	return all
}

// name identifies the current process.
func (in *instance) name() string { return fmt.Sprintf("%s (process %d)", in.addr, in.Process.Pid) }

func (in *instance) awaitReady(t *testing.T) {
	imdgotest.Eventually(t, waitTimeout, func() error {
		_, err := request(http.MethodGet, in.addr, "/startupz", "")
		return err
	})
}

// stop takes the instance out of service, and ends its process with SIGTERM.
func (in *instance) stop(t *testing.T) {
	in.traffic.Lock()
	must(t, in.Process.Signal(syscall.SIGTERM))
	in.awaitSuccess(t)
}

// kill ends the process with SIGKILL, and only then takes the instance out of service.
func (in *instance) kill(t *testing.T) {
	in.killed.Store(true)
	must(t, in.Process.Kill())
	<-in.exited
	in.traffic.Lock()
}

// restart starts a new process after stop or kill, and puts it into service once it passes the startup probe.
func (in *instance) restart(t *testing.T) {
	in.process = start(t, in.command())
	in.awaitReady(t)
	in.killed.Store(false)
	in.traffic.Unlock()
}

// product sends a GET or a PUT request for a product, and returns the revision in the response.
func (in *instance) product(method, id string) (revision int64, err error) {
	sent := ""
	if method == http.MethodPut {
		sent = `{"name": "Assam", "cents": 990}`
	}
	body, err := request(method, in.addr, "/products/"+id, sent)
	if err != nil {
		return 0, err
	}
	var p struct{ Revision int64 }
	err = json.Unmarshal([]byte(body), &p)
	return p.Revision, err
}

var client = &http.Client{Timeout: waitTimeout, Transport: &http.Transport{MaxIdleConnsPerHost: 16}}

// request returns the body of the response. Any status but 200 is an error.
func request(method, addr, path, body string) (string, error) {
	req, err := http.NewRequest(method, "http://"+addr+path, strings.NewReader(body))
	if err != nil {
		return "", err
	}
	resp, err := client.Do(req)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	received, err := io.ReadAll(resp.Body)
	if resp.StatusCode != http.StatusOK {
		return "", fmt.Errorf("%s %.60s: %s: %s", method, req.URL, resp.Status, received)
	}
	return string(received), err
}
