package lint

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

var (
	goBlockPattern  = regexp.MustCompile("(?ms)^ *```go\n.*?^ *```$")
	docBlockPattern = regexp.MustCompile(`(?m)^//\t.*\n(//(\t.*)?\n)*`)
	examplePattern  = regexp.MustCompile(`(?ms)^func Example.*?^}$`)
	commentPattern  = regexp.MustCompile(`(?m)(^|\s)// .*`)

	// listenPattern matches the calls that serve requests with net/http, gRPC, Gin, Echo or Fiber.
	listenPattern = regexp.MustCompile(`ListenAndServe|\.Serve(TLS)?\(\w+(, \w+)?\)|\.(Run|Start|Listen)\(("\S*:|addr)`)
	signalPattern = regexp.MustCompile(`signal\.Notify.*(os\.Interrupt|SIGINT).*SIGTERM`)
	drainPattern  = regexp.MustCompile(`\.(Shutdown\w*|GracefulStop)\(`)
	closePattern  = regexp.MustCompile(`defer .*\b(cache|store)\.Close\(\)`)
	exitPattern   = regexp.MustCompile(`log\.Fatal|os\.Exit`)

	// checkedShutdownPattern matches a drain that exits if it fails, as a program without AroundCommit must.
	checkedShutdownPattern = regexp.MustCompile(`\.Shutdown\w*\(\w*\); err != nil \{[^}]*(log\.Fatal|os\.Exit)`)
)

// shutdownMistake returns the reason why code could exit without closing its cache, or close it while requests are
// running, or "". Code that neither serves requests nor joins a cluster affects no other instances.
func shutdownMistake(code string) string {
	code = commentPattern.ReplaceAllString(code, "")
	listens := listenPattern.MatchString(code)
	joins := strings.Contains(code, "WithMembers(")
	isProgram := strings.Contains(code, "func main()")
	isServer := listens || joins && isProgram
	rest := checkedShutdownPattern.ReplaceAllString(code, "")
	switch {
	case isServer && !closePattern.MatchString(code):
		return "does not defer cache.Close"
	case isServer && !signalPattern.MatchString(code):
		return "does not catch SIGINT and SIGTERM"
	case listens && !drainPattern.MatchString(code):
		return "does not wait for its requests with Shutdown"
	case (listens || joins) && exitsBeforeClose(rest):
		return "skips Close with log.Fatal or os.Exit"
	}
	return ""
}

// exitsBeforeClose reports whether code exits while Close may be deferred: after the defer statement, or in a
// function that the deferring one may call.
func exitsBeforeClose(code string) bool {
	for i, function := range strings.Split(code, "\nfunc ") {
		deferred := closePattern.FindStringIndex(function)
		isCaller := i == 0 || strings.HasPrefix(function, "main()")
		if deferred != nil {
			function = function[deferred[1]:]
		} else if isCaller {
			continue
		}
		if exitPattern.MatchString(function) {
			return true
		}
	}
	return false
}

// samples returns the code in a file or directory that users may copy.
func samples(t *testing.T, file string, d fs.DirEntry) []string {
	if d.IsDir() {
		if !strings.HasPrefix(filepath.ToSlash(file), root+"/examples/") {
			return nil
		}
		return []string{readProgram(t, file)}
	}
	var pattern *regexp.Regexp
	switch {
	case strings.HasSuffix(file, ".md"):
		pattern = goBlockPattern
	case strings.HasSuffix(file, "_test.go"):
		pattern = examplePattern
	case strings.HasSuffix(file, ".go"):
		pattern = docBlockPattern
	default:
		return nil
	}
	return pattern.FindAllString(readText(t, file), -1)
}

// readProgram returns the Go files of a directory, without its tests.
func readProgram(t *testing.T, dir string) string {
	files, _ := filepath.Glob(filepath.Join(dir, "*.go")) // the pattern is valid
	var text strings.Builder
	for _, file := range files {
		if !strings.HasSuffix(file, "_test.go") {
			text.WriteString(readText(t, file))
		}
	}
	return text.String()
}

func readText(t *testing.T, file string) string {
	text, err := os.ReadFile(file)
	if err != nil {
		t.Error(err)
	}
	return string(text)
}

// TestServersCloseTheirCache checks the documents, the doc comments and the examples.
func TestServersCloseTheirCache(t *testing.T) {
	servers := 0
	err := filepath.WalkDir(root, func(file string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		for _, code := range samples(t, file, d) {
			if listenPattern.MatchString(code) {
				servers++
			}
			mistake := shutdownMistake(code)
			if mistake != "" {
				t.Errorf("%s: this code %s; see docs/migration/README.md:\n%.300s", file, mistake, code)
			}
		}
		return nil
	})
	if err != nil || servers < 5 {
		t.Errorf("checked %d servers, error %v", servers, err)
	}
}

func TestShutdownMistakesAreFound(t *testing.T) {
	const (
		closes  = "defer cache.Close()\n"
		catches = "signal.NotifyContext(ctx, os.Interrupt, syscall.SIGTERM)\n"
		serves  = "go server.ListenAndServe()\n"
		drains  = "if err := server.Shutdown(ctx); err != nil {\nlog.Fatal(err)\n}\n"
		correct = closes + catches + serves + drains
	)
	for _, test := range []struct{ code, want string }{
		{correct, ""},
		{"package main\nfunc main() { log.Fatal(run()) }\nfunc run() error {\n" + correct, ""},
		{catches + serves + drains, "does not defer"},
		{closes + serves + drains, "does not catch"},
		{closes + "signal.NotifyContext(ctx, os.Interrupt)\n" + serves + drains, "does not catch"},
		{closes + `router.Run(":8080")`, "does not catch"},
		{closes + `app.Listen(":8080")`, "does not catch"},
		{"func main() {\nimdgo.New(imdgo.WithMembers(members...))\n" + closes, "does not catch"},
		{closes + catches + serves, "does not wait"},
		{closes + catches + serves + "return server.Shutdown(ctx)", ""},
		{correct + "os.Exit(1)", "skips Close"},
		{correct + "\nfunc check(err error) { log.Fatal(err) }", "skips Close"},
	} {
		got := shutdownMistake(test.code)
		if !strings.HasPrefix(got, test.want) || (got == "") != (test.want == "") {
			t.Errorf("got %q, want %q for:\n%s", got, test.want, test.code)
		}
	}
}
