package demo

import (
	"crypto/rand"
	"os/exec"
	"sync"

	"github.com/inelpandzic/imdgo/internal/subprocess"
)

// process is a Node in a child process.
type process struct {
	*subprocess.Process
	name string
	args []string
	log  subprocess.Output // standard error
}

// secretEnv names the environment variable that holds the cluster secret. A command-line argument would be
// visible to all users of the machine.
const secretEnv = "IMDGO_DEMO_SECRET"

var secret = sync.OnceValue(func() string { return rand.Text() + rand.Text() })

// childCommand returns a command that re-executes this program as a demo node.
func childCommand(args []string) *exec.Cmd {
	return subprocess.Command([]string{secretEnv + "=" + secret()}, args...)
}

func (p *process) start() error {
	cmd := childCommand(p.args)
	cmd.Stderr = &p.log
	started, err := subprocess.Start(cmd)
	if err != nil {
		return err
	}
	p.Process = started
	return nil
}
