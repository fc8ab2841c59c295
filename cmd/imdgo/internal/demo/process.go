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

// secretVariable is the environment variable with the secret of the demo's nodes. An argument would
// show the secret to all users of the machine.
const secretVariable = "IMDGO_DEMO_SECRET"

var secret = sync.OnceValue(func() string { return rand.Text() + rand.Text() })

// child returns the command that runs this program again, as a node of the demo.
func child(args []string) (*exec.Cmd, error) {
	cmd := subprocess.Command([]string{secretVariable + "=" + secret()}, args...)
	return cmd, cmd.Err
}

func (p *process) start() (err error) {
	if p.cmd, err = child(p.args); err != nil {
		return err
	}
	p.cmd.Stderr = &p.log
	p.node, err = subprocess.Connect(p.cmd, p.cmd.Start)
	return err
}

// kill ends the process as kill -9 does, and waits for its end.
func (p *process) kill() { subprocess.Kill(p.cmd) }

type output = subprocess.Output

// freeAddrs returns addresses on this machine with free ports. Operating systems
// take the ports of outgoing connections from 32768 upwards. The ports here are
// lower, so no connection takes the port of a killed process before its restart.
func freeAddrs(n int) (addrs []string, err error) {
	for tries := 100; len(addrs) < n && tries > 0; tries-- {
		addr := fmt.Sprintf("127.0.0.1:%d", 15_000+random.IntN(15_000))
		var listener net.Listener
		if listener, err = net.Listen("tcp", addr); err == nil {
			defer listener.Close()
			addrs = append(addrs, addr)
		}
	}
	if len(addrs) < n {
		return nil, fmt.Errorf("finding %d free ports: %w", n, err)
	}
	return addrs, nil
}
