// Package testproxy runs a real nginx in front of a handler, configured like a typical corporate proxy:
// with a path prefix, gzip and a redirect. Such a proxy decodes paths and weakens ETags.
package testproxy

import (
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

// config runs the worker as the test's user: nginx ignores "user" unless it is started as root.
const config = `daemon off; user root; pid pid; events {}
http {
	access_log off; client_max_body_size 8m;
	client_body_temp_path t; proxy_temp_path t; fastcgi_temp_path t; uwsgi_temp_path t; scgi_temp_path t;
	gzip on; gzip_types *; gzip_min_length 1; gzip_proxied any;
	server {
		listen %[1]s;
		location /ops/imdgo/ { proxy_pass %[2]s/; }
		location = /ops/imdgo { proxy_pass %[2]s/; }
		location /moved/ { rewrite ^/moved/(.*) /ops/imdgo/$1 permanent; }
	}
}`

// Start serves h through nginx until the test finishes. It returns the proxied URL, and a URL that
// redirects to it. If nginx is not installed, Start skips the test, or fails it if $IMDGO_NGINX is set.
func Start(t testing.TB, h http.Handler) (url, moved string) {
	t.Helper()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	program, err := exec.LookPath("nginx")
	if err != nil {
		program, err = exec.LookPath("/usr/sbin/nginx")
	}
	if err != nil && os.Getenv("IMDGO_NGINX") == "" {
		t.Skip("nginx is not installed")
	}
	check(err)
	backend := httptest.NewServer(h)
	t.Cleanup(backend.Close)
	// nginx inherits the socket, so no other process can take the port, and clients need not wait.
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	check(err)
	defer listener.Close()
	socket, err := listener.(*net.TCPListener).File()
	check(err)
	defer socket.Close()
	dir := t.TempDir()
	addr := listener.Addr().String()
	check(os.WriteFile(filepath.Join(dir, "conf"), fmt.Appendf(nil, config, addr, backend.URL), 0o600))
	cmd := exec.Command(program, "-p", dir, "-c", "conf", "-g", "error_log stderr;")
	cmd.Env = []string{"NGINX=3;"}
	cmd.ExtraFiles = []*os.File{socket}
	cmd.Stderr = t.Output()
	check(cmd.Start())
	t.Cleanup(func() {
		_ = cmd.Process.Signal(os.Interrupt)
		_ = cmd.Wait()
	})
	return "http://" + addr + "/ops/imdgo", "http://" + addr + "/moved"
}
