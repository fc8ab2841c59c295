//go:build linux

package test

import (
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"
)

// waitTimeout bounds each wait. The awaited events usually take a small fraction of it.
const waitTimeout = time.Minute

// loadPattern matches the line that the service logs for each load.
var loadPattern = regexp.MustCompile(`.* from the database\n`)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// build compiles a package of the example, and returns the path of the program.
func build(t *testing.T, pkg string) string {
	program := filepath.Join(t.TempDir(), "program")
	out, err := exec.Command("go", "build", "-buildvcs=false", "-o", program, pkg).CombinedOutput()
	if err != nil {
		t.Fatalf("building %s: %v\n%s", pkg, err, out)
	}
	return program
}

// freePorts returns the first of n consecutive free ports. They are below the range for outgoing connections, which
// could otherwise take the port of an instance while it is down.
func freePorts(t *testing.T, n int) int {
	for range 100 {
		first := 15_000 + rand.IntN(15_000)
		if areFree(first, n) {
			return first
		}
	}
	t.Fatal("found no free ports")
	return 0
}

func areFree(firstPort, n int) bool {
	for i := range n {
		listener, err := net.Listen("tcp", loopback(firstPort+i))
		if err != nil {
			return false
		}
		listener.Close()
	}
	return true
}

func loopback(port int) string { return fmt.Sprintf("127.0.0.1:%d", port) }

// process is a child process that does not outlive the test.
type process struct {
	*exec.Cmd
	log    string // the file that receives its output
	exited chan struct{}
}

// start starts cmd in a process group of its own. If the test fails, it shows the end of the output.
func start(t *testing.T, cmd *exec.Cmd) *process {
	log, err := os.Create(filepath.Join(t.TempDir(), "log"))
	must(t, err)
	defer log.Close()
	cmd.Stdout, cmd.Stderr = log, log
	if cmd.SysProcAttr == nil {
		cmd.SysProcAttr = new(syscall.SysProcAttr)
	}
	cmd.SysProcAttr.Pdeathsig = syscall.SIGKILL
	cmd.SysProcAttr.Setpgid = true
	must(t, cmd.Start())
	p := &process{cmd, log.Name(), make(chan struct{})}
	go func() {
		defer close(p.exited)
		_ = cmd.Wait() // ProcessState holds the result
	}()
	t.Cleanup(func() {
		select {
		case <-p.exited:
		default:
			_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) // fails only if it has just exited
			<-p.exited
		}
		if t.Failed() {
			out := loadPattern.ReplaceAllString(p.output(t), "")
			t.Logf("output of %s:\n%s", cmd, out[max(0, len(out)-3000):])
		}
	})
	return p
}

func (p *process) output(t *testing.T) string {
	out, err := os.ReadFile(p.log)
	must(t, err)
	return string(out)
}

// suspend returns once SIGSTOP has stopped all threads of the process.
func (p *process) suspend(t *testing.T) {
	must(t, p.Process.Signal(syscall.SIGSTOP))
	_, err := syscall.Wait4(p.Process.Pid, nil, syscall.WUNTRACED, nil)
	must(t, err)
}

func (p *process) awaitExit(t *testing.T) {
	t.Helper()
	select {
	case <-p.exited:
	case <-time.After(waitTimeout):
		t.Fatalf("%s has not exited after %v", p, waitTimeout)
	}
}

// awaitSuccess waits for the process to exit with status 0.
func (p *process) awaitSuccess(t *testing.T) {
	t.Helper()
	p.awaitExit(t)
	if !p.ProcessState.Success() {
		t.Fatalf("%s: %v", p, p.ProcessState)
	}
}

// awaitFailure waits for the process to print message, and exit with status 1.
func (p *process) awaitFailure(t *testing.T, message string) {
	t.Helper()
	p.awaitExit(t)
	if p.ProcessState.ExitCode() != 1 || !strings.Contains(p.output(t), message) {
		t.Fatalf("%s: %v, want status 1 and the message %q", p, p.ProcessState, message)
	}
}
