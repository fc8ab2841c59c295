package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/admin"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/manage"
	"github.com/inelpandzic/imdgo/internal/manage/openapi"
	"github.com/inelpandzic/imdgo/internal/testutil/testproxy"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// command runs a command line, and returns its exit code and output.
func command(t *testing.T, stdin string, args ...string) (code int, stdout, stderr string) {
	t.Helper()
	var out, err bytes.Buffer
	code = run(t.Context(), args, strings.NewReader(stdin), &out, &err)
	return code, out.String(), err.String()
}

// wantOutput runs a command line, and checks its exit code and output.
func wantOutput(t *testing.T, args string, code int, stdout, stderr string) {
	t.Helper()
	got, out, err := command(t, "", strings.Fields(args)...)
	if got != code || !strings.Contains(out, stdout) || !strings.Contains(err, stderr) || stdout == "" && out != "" ||
		stderr == "" && err != "" {
		t.Errorf("imdgo %s: exit code %d, stdout %q, stderr %q; want %d, %q, %q", args, got, out, err, code,
			stdout, stderr)
	}
}

func TestUsage(t *testing.T) {
	wantOutput(t, "", exitOK, "imdgo demo", "")
	wantOutput(t, "-h", exitOK, "Exit codes", "")
	wantOutput(t, "demo --help", exitOK, "imdgo demo", "")
	wantOutput(t, "version", exitOK, "imdgo ", "")
	wantOutput(t, "dmeo", exitUsage, "", `unknown command "dmeo"`)
	wantOutput(t, "demo fast", exitUsage, "", `unexpected argument "fast"`)
	wantOutput(t, "get", exitUsage, "", "missing argument: KEY")
	wantOutput(t, "get -x k", exitUsage, "", "-x")
	wantOutput(t, "expire k soon", exitUsage, "", `"soon"`)
	wantOutput(t, "keys -limit 0", exitUsage, "", "-limit 0")
	wantOutput(t, "completion csh", exitUsage, "", "csh")
	wantOutput(t, "completion bash", exitOK, "members", "")
	wantOutput(t, "demo-node", exitFailed, "", "run: imdgo demo")
	wantOutput(t, "demo-node x:y x:y", exitFailed, "", `"x:y"`)
}

// serve serves a cache's management API, and points IMDGO_ADDR at it.
func serve(t *testing.T, c *imdgo.Cache, opts ...admin.Option) {
	t.Helper()
	if strings.HasPrefix(t.Name(), "TestThroughNginx/") {
		url, _ := testproxy.Start(t, admin.Handler(c, append(opts, admin.WithoutAuth())...))
		t.Setenv("IMDGO_ADDR", url)
		return
	}
	s := httptest.NewServer(admin.Handler(c, append(opts, admin.WithoutAuth())...))
	t.Cleanup(s.Close)
	t.Setenv("IMDGO_ADDR", s.URL)
}

func newShop(t *testing.T) *imdgo.Cache {
	t.Helper()
	c, err := imdgo.New()
	if err == nil {
		err = errors.Join(c.WaitReady(t.Context()), c.Set("greeting", "hello"))
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	return c
}

func TestClearNeedsTheNameOfTheMap(t *testing.T) {
	c := newShop(t)
	serve(t, c)
	for _, test := range []struct{ name, line string }{
		{"prices", "clear prices"},
		{"prices", "clear -m prices"},
		{"~default", "clear ~default"},
		{"a/b\n", "clear escaped:a/b%0A"},
	} {
		m, err := imdgo.OpenMap[int, int](c, test.name)
		check(t, err)
		check(t, m.Set(t.Context(), 1, 1))
		wantOutput(t, test.line, exitOK, "", "")
		if m.Len() != 0 {
			t.Errorf("imdgo %s left %d entries, want 0", test.line, m.Len())
		}
	}
	wantOutput(t, "clear missing", exitNotFound, "", "map does not exist")
	for _, line := range []string{"clear", "clear prices -default", "clear prices -m other"} {
		wantOutput(t, line, exitUsage, "", "exactly one map")
	}
	if code, _, _ := command(t, "", "clear", ""); code != exitUsage { // an unset shell variable
		t.Errorf("clear with an empty name: exit code %d, want %d", code, exitUsage)
	}
	if _, found := c.Get("greeting"); !found {
		t.Error("the default map was cleared without -default")
	}
}

func TestMapsDistinguishesMaxIdleFromTTL(t *testing.T) {
	c := newShop(t)
	serve(t, c)
	for name, option := range map[string]imdgo.MapOption{"a": imdgo.TTL(time.Hour), "b": imdgo.MaxIdle(time.Minute)} {
		m, err := imdgo.OpenMap[int, int](c, name, option)
		check(t, err)
		check(t, m.Set(t.Context(), 1, 1))
	}
	_, out, _ := command(t, "", "maps")
	if !strings.Contains(out, "  1h0m0s  ") || !strings.Contains(out, "  1m0s idle  ") || strings.Contains(out, "TTL") {
		t.Errorf("imdgo maps: want the expiries 1h0m0s and 1m0s idle, and no TTL column; got\n%s", out)
	}
}

func TestOperatorRemovesAKeyOfAnInvalidationMap(t *testing.T) {
	c := newShop(t)
	serve(t, c)
	m, err := imdgo.OpenInvalidationMap[int, func()](c, "templates")
	check(t, err)
	loads := 0
	read := func() {
		_, err := m.GetOrLoad(t.Context(), 7, func(context.Context, int) (func(), error) {
			loads++
			return nil, nil
		})
		check(t, err)
	}
	read()
	imdgotest.Eventually(t, 10*time.Second, func() error {
		if _, out, _ := command(t, "", "keys", "-m", "templates"); !strings.Contains(out, "7#") {
			return fmt.Errorf("imdgo keys lists no tracking entry:\n%s", out)
		}
		return nil
	})
	wantOutput(t, "maps", exitOK, "templates (invalidation)  int", "")
	wantOutput(t, "del -m templates 7#0123456789abcdef", exitUsage, "", "the key that your program uses") // as listed
	wantOutput(t, "set -m templates 7 1", exitUsage, "", "only track")
	wantOutput(t, "del -m templates 7", exitOK, "", "")
	read()
	wantOutput(t, "invalidate-tags imdgo.key/templates/7", exitOK, "", "")
	read()
	if loads != 3 {
		t.Errorf("got %d loads, want one before the commands and one after each", loads)
	}
}

func TestDataCommands(t *testing.T) {
	c := newShop(t)
	serve(t, c)
	prices, err := imdgo.OpenMap[int, float64](c, "prices", imdgo.TTL(time.Hour))
	if err == nil {
		err = prices.Set(t.Context(), -5, 2.5)
	}
	if err != nil {
		t.Fatal(err)
	}
	wantOutput(t, "get greeting", exitOK, "\"hello\"\n", "")
	wantOutput(t, "get greeting -json", exitOK, `"value":"hello"`, "")
	wantOutput(t, "get -m prices -linearizable -- -5", exitOK, "2.5\n", "")
	wantOutput(t, "get nothing", exitNotFound, "", "not found")
	wantOutput(t, "get -m nothing k", exitNotFound, "", "map does not exist")
	wantOutput(t, "set greeting moin -ttl 5m", exitOK, "", "")
	wantOutput(t, "get greeting", exitOK, "\"moin\"\n", "")
	wantOutput(t, "ttl greeting", exitOK, "m", "")
	wantOutput(t, "expire greeting none", exitOK, "", "")
	wantOutput(t, "ttl greeting", exitOK, "none\n", "")
	wantOutput(t, "ttl nothing", exitNotFound, "", "no such entry")
	wantOutput(t, "set greeting x -if-absent", exitVersionMismatch, "", "version mismatch")
	wantOutput(t, "set greeting x -if-version 1", exitVersionMismatch, "", "version mismatch")
	wantOutput(t, "set greeting x -if-version one", exitUsage, "", "one")
	wantOutput(t, "set -m prices 7 text", exitUsage, "", "float64")
	wantOutput(t, `set object {"a":1}`, exitUsage, "", "delete the entry")
	wantOutput(t, `set object {"a":1} -text`, exitOK, "", "")
	if v, _ := c.Get("object"); v != `{"a":1}` {
		t.Errorf("set -text stored %v, want the unparsed argument", v)
	}
	logo := "\x89PNG\r\n\x00\xff"
	for _, value := range []string{logo, `{"base64": "iVBORw0KAP8="}`} { // as a file, and as imdgo get prints it
		if code, _, stderr := command(t, value, "set", "logo"); code != exitOK {
			t.Errorf("imdgo set: exit code %d, want 0; stderr %q", code, stderr)
		}
		if v, _ := c.Get("logo"); fmt.Sprintf("%s", v) != logo {
			t.Errorf("imdgo set stored %q, want %q", v, logo)
		}
	}
	wantOutput(t, "del logo", exitOK, "", "")
	wantOutput(t, "keys -prefix gr", exitOK, "greeting\n", "")
	wantOutput(t, "keys -prefix none", exitOK, "", "-m for another map")
	wantOutput(t, "keys -limit 1", exitOK, "\n", "there are more keys")
	wantOutput(t, "keys -json -all", exitOK, `"key":"object"`, "")
	wantOutput(t, "del greeting object", exitOK, "", "")
	wantOutput(t, "keys", exitOK, "", "-m for another map")
}

// Keys come from a service's users, and events from other machines. A terminal must not execute control
// sequences in them.
func TestControlSequencesAreEscaped(t *testing.T) {
	const evil = "\x1b]0;owned\a\u009b2J\r\nforged\u202e"
	c := newShop(t)
	serve(t, c)
	m, err := imdgo.OpenMap[string, string](c, evil)
	if err == nil {
		err = errors.Join(m.Set(t.Context(), evil, evil), c.Set(evil, evil))
	}
	if err != nil {
		t.Fatal(err)
	}
	manage.Of(c).AddEvent(0, evil, evil, map[string]string{evil: evil})
	for _, args := range [][]string{
		{"keys"}, {"maps"}, {"events"}, {"top", "-n", "1"}, {"get", evil},
		{"get", "x", "-m", evil + "x"},
		{"set", evil, "x", "-if-version", "1"}, {evil}, {"status", "-addr", evil},
	} {
		_, out, stderr := command(t, "", args...)
		if text := out + stderr; strings.ContainsAny(text, "\x1b\a\r\u009b\u202e") ||
			strings.Contains(text, "\nforged") {
			t.Errorf("imdgo %q printed unescaped control characters: %q", args, text)
		}
	}
	_, out, _ := command(t, "", "get", evil)
	if raw := onTerminal(t, (*cli).get, evil, evil); raw != out { // a pipe gets this value unchanged
		t.Errorf("imdgo get printed %q on a terminal, want %q", raw, out)
	}
	if text := ""; json.Unmarshal([]byte(out), &text) != nil || text != evil {
		t.Errorf("imdgo get prints %q, which is not the JSON of the value", out)
	}
}

// A pipe gets the stored bytes unchanged, and a terminal gets them escaped.
func TestOnlyTerminalsGetEscapedData(t *testing.T) {
	for isTerminal, want := range map[bool]string{false: "a\x1b[2J\n", true: `a\u001b[2J` + "\n"} {
		var out strings.Builder
		if err := (printer{&out, isTerminal}).write([]byte("a\x1b[2J\n")); err != nil || out.String() != want {
			t.Errorf("terminal: %v: got %q, %v, want %q", isTerminal, out.String(), err, want)
		}
	}
}

func TestInspectionCommands(t *testing.T) {
	testtier.Standard(t)
	serve(t, newShop(t))
	wantOutput(t, "status", exitOK, "ok       Healthy", "")
	wantOutput(t, "members", exitOK, "leader", "")
	wantOutput(t, "maps", exitOK, "(default)", "")
	wantOutput(t, "events", exitOK, "leader_elected", "")
	wantOutput(t, "doctor", exitOK, "No problems found.", "")
	wantOutput(t, "verify", exitOK, "1 replicas", "")
	wantOutput(t, "top -n 1", exitOK, "Last 1m0s", "")
	for _, verb := range []string{"status", "members", "maps", "events", "doctor", "verify"} {
		if _, out, _ := command(t, "", verb, "-json"); !json.Valid([]byte(out)) {
			t.Errorf("imdgo %s -json printed invalid JSON: %q", verb, out)
		}
	}
	wantOutput(t, "remove unknown", exitNotFound, "", "unknown")
	wantOutput(t, "transfer", exitFailed, "", "rejected")
}

func TestFollowingEvents(t *testing.T) {
	c := newShop(t)
	serve(t, c)
	ctx, stop := context.WithCancel(t.Context())
	in, out := io.Pipe()
	exited := make(chan int, 1)
	go func() { exited <- run(ctx, []string{"events", "-f"}, nil, out, io.Discard) }()
	defer time.AfterFunc(20*time.Second, func() { _ = out.Close() }).Stop()
	var seen strings.Builder
	for b := make([]byte, 1000); !strings.Contains(seen.String(), "release 7"); {
		n, err := in.Read(b)
		if err != nil {
			t.Fatal(err)
		}
		if seen.Len() == 0 { // the command has fetched the earlier events, so this one must arrive on the stream
			manage.Of(c).AddEvent(0, "deployment", "release 7", nil)
		}
		seen.Write(b[:n])
	}
	stop()
	go func() { _, _ = io.Copy(io.Discard, in) }()
	if code := <-exited; code != exitInterrupted {
		t.Errorf("exit code %d, want %d", code, exitInterrupted)
	}
	_ = out.Close()
}

func TestExitCodesDistinguishFailures(t *testing.T) {
	resp := http.StatusServiceUnavailable
	body := `{"detail":"no leader","applied":"no"}`
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if resp == 0 {
			panic(http.ErrAbortHandler) // the connection breaks after the request has arrived
		}
		w.WriteHeader(resp)
		_, _ = io.WriteString(w, body)
	}))
	defer s.Close()
	t.Setenv("IMDGO_ADDR", s.URL)
	wantOutput(t, "set k v", exitUnreachable, "", "no leader")
	resp, body = http.StatusGatewayTimeout, `{"detail":"no result","applied":"unknown"}`
	wantOutput(t, "set k v", exitUnknownOutcome, "", "may have been applied")
	resp, body = http.StatusBadGateway, "<html>"
	wantOutput(t, "get k", exitUnreachable, "", "is it the imdgo management API?")
	resp = 0
	wantOutput(t, "set k v", exitUnknownOutcome, "", "may have been applied")
	wantOutput(t, "get k", exitUnreachable, "", "no response from")
	l, err := net.Listen("tcp", "localhost:0")
	if err != nil {
		t.Fatal(err)
	}
	addr := l.Addr().String()
	_ = l.Close()
	wantOutput(t, "set k v -addr "+addr, exitUnreachable, "", "IMDGO_ADDR")
}

func TestTokenFile(t *testing.T) {
	file := filepath.Join(t.TempDir(), "tokens")
	if err := os.WriteFile(file, []byte("read:reader-token-001"), 0o600); err != nil {
		t.Fatal(err)
	}
	serve(t, newShop(t), admin.WithTokenFile(file))
	wantOutput(t, "get greeting", exitFailed, "", "missing or invalid token")
	mine := filepath.Join(t.TempDir(), "token")
	if err := os.WriteFile(mine, []byte("reader-token-001\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	t.Setenv("IMDGO_TOKEN_FILE", mine)
	wantOutput(t, "get greeting", exitOK, "hello", "")
	wantOutput(t, "del greeting", exitFailed, "", "requires write")
}

// The doctor command diagnoses deliberately broken clusters.
func TestDoctorOnBrokenClusters(t *testing.T) {
	testtier.Long(t)
	c := imdgotest.NewCluster(t, 3)
	serve(t, c.Node("n1").Cache)
	until := func(args string, code int, words ...string) {
		t.Helper()
		imdgotest.Eventually(t, 30*time.Second, func() error {
			got, out, stderr := command(t, "", strings.Fields(args)...)
			for _, word := range words {
				if !strings.Contains(out, word) {
					return fmt.Errorf("output of imdgo %s does not contain %q: %s%s", args, word, out, stderr)
				}
			}
			if got != code {
				return fmt.Errorf("imdgo %s: exit code %d, want %d", args, got, code)
			}
			return nil
		})
	}
	until("doctor", exitOK, "No problems found")
	until("transfer n2", exitOK)
	c.Kill("n3")
	until("doctor", exitUnhealthy, "member_unreachable on n3", "quorum_at_risk")
	until("status", exitOK, "warning")
	until("members", exitOK, "writes would fail")
	until("remove n3", exitOK)
	until("doctor", exitUnhealthy, "members_missing")
	c.Start("n3")
	c.WaitReady()
	c.Isolate("n1")
	until("doctor", exitUnhealthy, "SEVERE", "quorum_lost")
	until("status", exitUnhealthy, "SEVERE")
	wantOutput(t, "recover n2", exitUsage, "", "is n1, not n2")
	c.Kill("n2")
	c.Kill("n3")
	until("recover n1", exitOK)
	until("status", exitOK, "missing")
}

func TestSummaryOfASmallCache(t *testing.T) {
	var out strings.Builder
	s := openapi.Status{Voters: 1, Entries: 1, Maps: 1, EntryBytes: 180, EntryBudgetBytes: 3 << 20, UsedBytes: 1536}
	printSummary(printer{out: &out}, &s, memberList{})
	for _, want := range []string{"1 voter, 0 non-voters", "180 B of 3.0 MiB", "1.5 KiB", "1 in 1 map\n"} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("the summary lacks %q:\n%s", want, &out)
		}
	}
}
