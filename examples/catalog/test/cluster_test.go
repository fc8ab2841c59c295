//go:build linux

package test

import (
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/inelpandzic/imdgo/imdgotest"
)

// TestClusterCommand follows the README: it starts the cluster, tries the API and the subcommand, kills an instance,
// and presses Ctrl+C.
func TestClusterCommand(t *testing.T) {
	port := freePorts(t, 6)
	cmd := exec.Command(build(t, "../cluster"), "-http", strconv.Itoa(port), "-node", strconv.Itoa(port+3))
	cmd.Dir = ".."
	cmd.Env = append(os.Environ(), "DATABASE_URL=")
	cluster := start(t, cmd)
	awaitOutput := func(text string, count int) {
		t.Helper()
		imdgotest.Eventually(t, 5*waitTimeout, func() error { // includes the build
			if strings.Count(cluster.output(t), text) < count {
				return fmt.Errorf("the output does not contain %q %d times", text, count)
			}
			return nil
		})
	}
	awaitOutput("curl "+loopback(port), 1)

	for _, test := range []struct{ method, id, body, want string }{
		{"GET", "tea", "", `{"name":"Darjeeling","cents":1290,"revision":1}`},
		{"PUT", "tea", `{"name": "Darjeeling", "cents": 990}`, `{"name":"Darjeeling","cents":990,"revision":2}`},
		{"GET", "tea", "", `{"name":"Darjeeling","cents":990,"revision":2}`},
		{"GET", "soup", "", "404 Not Found"},
		{"GET", strings.Repeat("x", 100<<10), "", "404 Not Found"},
		{"PUT", "soup", `{"name": "Soup", "cents": 650}`, `{"name":"Soup","cents":650,"revision":1}`},
		{"PUT", "soup", `{"cents": 650}`, "400 Bad Request"},
		{"PUT", "soup", `{"name": "Soup", "cents": -1}`, "400 Bad Request"},
		{"PUT", "soup", `{"name": "` + strings.Repeat("x", 100<<10) + `"}`, "400 Bad Request"},
		{"PUT", strings.Repeat("x", 201), `{"name": "Soup"}`, "400 Bad Request"},
	} {
		body, err := request(test.method, loopback(port), "/products/"+test.id, test.body)
		got := fmt.Sprint(body, err)
		if !strings.Contains(got, test.want) {
			t.Errorf("%s %.20s %.50s: got %s, want %s", test.method, test.id, test.body, got, test.want)
		}
	}
	for _, probe := range []string{"/startupz", "/readyz", "/livez"} {
		_, err := request(http.MethodGet, loopback(port), probe, "")
		must(t, err)
	}

	printed := regexp.MustCompile(`(?s)\(cd .* set-price tea 890\)`).FindString(cluster.output(t))
	shell := exec.Command("sh", "-c", printed)
	shell.Env = cmd.Env
	start(t, shell).awaitSuccess(t)
	for i := range 3 {
		wantTea(t, loopback(port+i), `"cents":890`)
	}

	announcement := regexp.MustCompile(loopback(port) + ` is process (\d+)`)
	pid, err := strconv.Atoi(announcement.FindStringSubmatch(cluster.output(t))[1])
	must(t, err)
	must(t, syscall.Kill(pid, syscall.SIGKILL))
	awaitOutput(loopback(port)+" is process", 2)
	(&instance{addr: loopback(port)}).awaitReady(t)

	must(t, syscall.Kill(-cmd.Process.Pid, syscall.SIGINT)) // a terminal signals the whole process group
	cluster.awaitSuccess(t)
	awaitOutput("has stopped (exit status 0)", 3)
}

func TestNeedsNoCCompiler(t *testing.T) {
	const usesCgo = `{{if and .CgoFiles (not .Standard)}}{{.ImportPath}} {{end}}`
	cmd := exec.Command("go", "list", "-deps", "-f", usesCgo, "../...")
	cmd.Env = append(os.Environ(), "CGO_ENABLED=1")
	out, err := cmd.Output()
	if err != nil || len(out) > 0 {
		t.Errorf("the packages %q use cgo, error %v", out, err)
	}
}
