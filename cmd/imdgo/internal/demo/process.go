package demo

import (
	"crypto/rand"
	"fmt"
	random "math/rand/v2"
	"net"
	"net/rpc"
	"os/exec"
	"sync"

	"github.com/inelpandzic/imdgo/internal/subprocess"
)

// process is a Node in a child process.
type process struct {
	name string
	args []string
	cmd  *exec.Cmd
	node *rpc.Client
	log  output // standard error
}

// secretEnv names the environment variable that holds the cluster secret. A command-line argument would be
// visible to all users of the machine.
const secretEnv = "IMDGO_DEMO_SECRET"

var secret = sync.OnceValue(func() string { return rand.Text() + rand.Text() })

// childCommand returns a command that re-executes this program as a demo node.
func childCommand(args []string) (*exec.Cmd, error) {
	cmd := subprocess.Command([]string{secretEnv + "=" + secret()}, args...)
	return cmd, cmd.Err
}

func (p *process) start() (err error) {
	p.cmd, err = childCommand(p.args)
	if err != nil {
		return err
	}
	p.cmd.Stderr = &p.log
	p.node, err = subprocess.Connect(p.cmd, p.cmd.Start)
	return err
}

// kill sends SIGKILL and waits for the process to exit.
func (p *process) kill() { subprocess.Kill(p.cmd) }

type output = subprocess.Output

// freeAddrs returns n loopback addresses with free ports. The ports are below the ephemeral range, which
// starts at 32768, so that no outgoing connection takes the port of a killed process before that process
// restarts.
func freeAddrs(n int) (addrs []string, err error) {
	for tries := 100; len(addrs) < n && tries > 0; tries-- {
		addr := fmt.Sprintf("127.0.0.1:%d", 15_000+random.IntN(15_000))
		var listener net.Listener
		listener, err = net.Listen("tcp", addr)
		if err == nil {
			defer listener.Close()
			addrs = append(addrs, addr)
		}
	}
	if len(addrs) < n {
		return nil, fmt.Errorf("finding %d free ports: %w", n, err)
	}
	return addrs, nil
}
