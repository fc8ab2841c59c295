//go:build linux

package test

import (
	"errors"
	"net/http"
	"os/exec"
	"strings"
	"testing"

	"github.com/inelpandzic/imdgo/imdgotest"
)

func TestSetPrice(t *testing.T) {
	all := startInstances(t, "")
	for _, in := range all {
		imdgotest.Eventually(t, waitTimeout, func() error {
			before := in.countLoads(t)
			wantTea(t, in.addr, `"cents":1290,"revision":1`)
			if in.countLoads(t) > before {
				return errors.New("the old price is not cached")
			}
			return nil
		})
	}

	rejected := all[0].setPrice("tea", "1")
	rejected.Env = append(rejected.Env, "CACHE_SECRET=another secret, which no instance accepts")
	start(t, rejected).awaitFailure(t, "the price is unchanged")
	start(t, all[0].setPrice("tea")).awaitFailure(t, "usage")
	start(t, all[0].setPrice("tea", "8.90")).awaitFailure(t, "invalid price")
	start(t, all[0].setPrice("tea", "-1")).awaitFailure(t, "invalid price")
	start(t, all[0].setPrice("soup", "650")).awaitFailure(t, `no product "soup"`)

	start(t, all[0].setPrice("tea", "890")).awaitSuccess(t)
	for _, in := range all {
		wantTea(t, in.addr, `"cents":890,"revision":2`) // so the failed commands have committed nothing
	}
}

func TestSetPriceReportsAFailedInvalidation(t *testing.T) {
	db := startPostgres(t)
	all := startInstances(t, db.url)
	started := make(chan *process, 1)
	release := db.holdUpdate(t, "tea", func() { started <- start(t, all[0].setPrice("tea", "890")) })
	for _, in := range all {
		in.kill(t)
	}
	release()
	command := <-started
	command.awaitFailure(t, "repeat the change")
	db.awaitRevision(t, "tea", 2)
}

// setPrice returns the subcommand with the flags of the instance, which name ports that are in use.
func (in *instance) setPrice(args ...string) *exec.Cmd {
	cmd := in.command()
	cmd.Args = append(cmd.Args, "set-price")
	cmd.Args = append(cmd.Args, args...)
	return cmd
}

func (in *instance) countLoads(t *testing.T) int {
	return len(loadPattern.FindAllString(in.output(t), -1))
}

// wantTea requests the product tea once, and checks that the response contains want.
func wantTea(t *testing.T, addr, want string) {
	t.Helper()
	got, err := request(http.MethodGet, addr, "/products/tea", "")
	must(t, err)
	if !strings.Contains(got, want) {
		t.Errorf("%s: got %s, want %s", addr, got, want)
	}
}
