package console

import (
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/chromedp/chromedp"

	"github.com/inelpandzic/imdgo/admin"
)

const tokens = "write:the-right-token\nmetrics:the-metrics-token\nread:длинный-пароль-для-чтения\n"

// openSignIn returns a page that asks for a token, and the name of the token file.
func openSignIn(t *testing.T) (p *page, file string) {
	t.Helper()
	c := newCache(t)
	check(t, c.Set("greeting", "hello"))
	file = filepath.Join(t.TempDir(), "tokens")
	check(t, os.WriteFile(file, []byte(tokens), 0o600))
	p = browse(t, serveConsole(t, c, admin.WithTokenFile(file)), 1280, 800)
	p.open("#entries?map=~default&key=greeting")
	p.waitForText("Sign in to see the cluster")
	return p, file
}

func (p *page) signIn(token string) {
	p.Helper()
	p.fill("#token", token)
	p.click("Sign in")
}

func TestSigningIn(t *testing.T) {
	p, _ := openSignIn(t)
	p.waitFor("!document.body.innerText.includes('local')")
	p.screenshot("state-token")
	p.signIn("wrong-token")
	p.waitForText("This token is not valid")
	p.signIn("the-right-token")
	p.waitForText("hello", "Edit")
	p.waitFor("!location.href.includes('token')")
	p.open("#maps?map=~default")
	p.waitForText("Show entries")
	p.waitFor("!document.body.innerText.includes('Clear the map')") // requires the admin role
}

func TestRefusedTokenKeepsTheForm(t *testing.T) {
	p, _ := openSignIn(t)
	for _, test := range []struct{ token, message string }{
		{"the-metrics-token", "Token has the metrics role, but this request requires read"},
		{"“the-right-token”", "This token is not valid. Enter it without the quotes."},
	} {
		p.signIn(test.token)
		p.waitForText(test.message)
		p.run(chromedp.Reload())
		p.waitForText("Sign in to see the cluster", test.message)
		p.screenshot("state-refused")
	}
	p.signIn("длинный-пароль-для-чтения")
	p.waitForText("hello", "read role")
	p.run(chromedp.Reload())
	p.waitForText("hello", "read role")
	p.checkFit("state-signed-in")
	p.run(chromedp.EmulateViewport(360, 800))
	p.click("Sign out")
	p.waitForText("Sign in to see the cluster")
	p.want("sessionStorage.length === 0")
	p.wantNoText("not valid")
}

func TestBrokenTokenFile(t *testing.T) {
	const message = "Failed to read the token file; see the server log"
	p, file := openSignIn(t)
	p.signIn("the-right-token")
	p.waitForText("hello")
	check(t, os.WriteFile(file, []byte("nonsense"), 0o600))
	p.waitForText("The member reports an error "+message, "The data shown is")
	p.screenshot("state-token-file")
	p.run(chromedp.Reload())
	p.waitForText("The member reports an error " + message)
	check(t, os.WriteFile(file, []byte(tokens), 0o600))
	p.waitForText("hello")
}

func TestRightTokenAfterASlowRefusal(t *testing.T) {
	c := newCache(t)
	file := filepath.Join(t.TempDir(), "tokens")
	check(t, os.WriteFile(file, []byte(tokens), 0o600))
	api := admin.Handler(c, admin.WithTokenFile(file))
	released := make(chan struct{})
	release := sync.OnceFunc(func() { close(released) })
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasSuffix(r.Header.Get("Authorization"), "wrong-token") {
			<-released
		}
		api.ServeHTTP(w, r)
	}))
	t.Cleanup(server.Close)
	t.Cleanup(release)
	p := browse(t, server.URL, 1280, 800)
	p.open("")
	p.signIn("wrong-token")
	p.signIn("the-right-token")
	release()
	p.waitForText("write role")
}
