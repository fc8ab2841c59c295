package main

import (
	"context"
	"crypto/rand"
	"errors"
	"io"
	"os"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/admin"
	"github.com/inelpandzic/imdgo/internal/testutil/testproxy"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// onTerminal runs a command with a terminal as its output.
func onTerminal(t *testing.T, do func(*cli, []string) error, m string, args ...string) string {
	var out strings.Builder
	c := &cli{ctx: t.Context(), stdout: printer{&out, true}, stderr: printer{io.Discard, true}}
	c.addr, c.mapName, c.limit = os.Getenv("IMDGO_ADDR"), m, 100
	check(t, do(c, args))
	return out.String()
}

func mustRun(t *testing.T, stdin string, args ...string) string {
	t.Helper()
	code, out, stderr := command(t, stdin, args...)
	if code != exitOK {
		t.Errorf("imdgo %.50q: exit code %d, want 0: %s", args, code, stderr)
	}
	return out
}

func TestValuesRoundTrip(t *testing.T) {
	testtier.Standard(t)
	c := newShop(t)
	serve(t, c)
	files, err := imdgo.OpenMap[string, []byte](c, "files")
	check(t, err)
	for _, value := range []string{"\x89PNG\r\n\x00\xff\n", "line\n", `"quoted"`, " 42\n", `{"base64":"/w=="}`,
		strings.Repeat("\x00", 1<<20)} {
		mustRun(t, value, "set", "-m", "files", "a")
		stored, _ := files.Get("a")
		if out := mustRun(t, "", "get", "-m", "files", "a"); out != value || string(stored) != value {
			t.Errorf("%.20q was stored as %.20q and printed as %.20q, want both unchanged", value, stored, out)
		}
	}
	for _, value := range []any{[]byte("\xff\n"), []byte("42"), "42", "line\n", "", "\u202e", int64(1<<53 + 1), 2.0} {
		check(t, c.Set("a", value))
		mustRun(t, mustRun(t, "", "get", "a"), "set", "b")
		if got, _ := c.Get("b"); !reflect.DeepEqual(got, value) {
			t.Errorf("piping %#v from get to set stored %#v, want the same value", value, got)
		}
	}
	wantOutput(t, "set b", exitUsage, "", "standard input is empty")
	wantOutput(t, "set b 1 -if-version=", exitUsage, "", "if-version")
	mustRun(t, "", "set", "-m", "files", "a", "")
	wantOutput(t, "get -m files a", exitOK, "", "")
	check(t, c.Set("a", "no text \xff"))
	wantOutput(t, "get a", exitFailed, "", "-stored")
	wantOutput(t, "get a -stored", exitOK, "no text \xff", "")
}

func TestStructKeys(t *testing.T) {
	c := newShop(t)
	serve(t, c)
	m, err := imdgo.OpenMap[[2]string, string](c, "pairs")
	check(t, err)
	check(t, m.Set(t.Context(), [2]string{"a\n", "\xff"}, "v"))
	const key = `["a\u000a",{"base64":"/w=="}]`
	wantOutput(t, "keys -m pairs", exitOK, key, "")
	wantOutput(t, "get -m pairs "+key, exitOK, "v", "")
	mustRun(t, "", "del", "-m", "pairs", key)
	mustRun(t, "", "set", "-m", "pairs", `["b", "c"]`, "w")
	if got, _ := m.Get([2]string{"b", "c"}); got != "w" || m.Len() != 1 {
		t.Errorf("Get = %q with %d entries, want w and 1", got, m.Len())
	}
}

func TestPrintedKeysCanBePassedBack(t *testing.T) {
	c := newShop(t)
	serve(t, c)
	m, err := imdgo.OpenMap[string, int](c, "a/\n\xff")
	check(t, err)
	const name = "escaped:a/%0A%FF"
	long := strings.Repeat("k", 64<<10)
	for key, want := range map[string][3]string{ // on a terminal, in a pipe, with -0
		"user/42":     {"user/42", "user/42", "user/42"},
		"":            {},
		long:          {long, long, long},
		"a\nb":        {"escaped:a%0Ab", "escaped:a%0Ab", "a\nb"},
		"\xff":        {"escaped:%FF", "\xff", "\xff"},
		"\x00":        {"escaped:%00", "escaped:%00", "escaped:%00"},
		"escaped:%FF": {"escaped:escaped:%25FF", "escaped:escaped:%25FF", "escaped:escaped:%25FF"},
	} {
		check(t, m.Set(t.Context(), key, 1))
		got := [3]string{onTerminal(t, (*cli).keys, name), mustRun(t, "", "keys", "-m", name, "-prefix", want[0]),
			mustRun(t, "", "keys", "-m", name, "-0")}
		for i, end := range []string{"\n", "\n", "\x00"} {
			check(t, m.Set(t.Context(), key, 1))
			mustRun(t, "", "del", "-m", name, want[i])
			if got[i] != want[i]+end || m.Len() != 0 {
				t.Errorf("key %.20q was printed as %.20q, and del left %d entries; want %.20q and 0", key, got[i],
					m.Len(), want[i]+end)
			}
		}
	}
	wantOutput(t, "maps", exitOK, name, "")
}

func TestKeyInAnotherMap(t *testing.T) {
	c := newShop(t)
	serve(t, c)
	users, err := imdgo.OpenMap[int, int](c, "users")
	check(t, err)
	carts, err := imdgo.OpenPartitionedMap[string, int](c, "carts")
	check(t, err)
	check(t, errors.Join(users.Set(t.Context(), 42, 1), carts.Set(t.Context(), "42", 1)))
	wantOutput(t, "get -m carts greeting", exitNotFound, "", `"carts" has no such entry; the key is in the default map`)
	for _, line := range []string{"get 42", "ttl 42", "expire 42 1s", "del 42 greeting"} {
		wantOutput(t, line, exitNotFound, "",
			`the default map has no such entry; the key is in the map "carts" and the map "users"`)
	}
	wantOutput(t, "get greeting", exitNotFound, "", "has no such entry\n")
}

var tagWithKey = imdgo.TagsFunc(func(key string, _ int) []string { return []string{key} })

func TestInvalidate(t *testing.T) {
	c := newShop(t)
	serve(t, c)
	m, err := imdgo.OpenMap[string, int](c, "pages", tagWithKey)
	check(t, err)
	check(t, m.SetMany(t.Context(), map[string]int{"product/7": 1, "\xff": 1, "a\nb": 1, "kept": 1}))
	wantOutput(t, "invalidate kept", exitUsage, "", "del for keys, or invalidate-tags for tags")
	wantOutput(t, "invalidate-tags", exitUsage, "", "missing argument: TAG")
	wantOutput(t, "invalidate-tags -m pages kept", exitUsage, "", "all maps")
	if code, _, _ := command(t, "", "invalidate-tags", "kept", ""); code != exitUsage { // an unset shell variable
		t.Errorf("empty tag: exit code %d, want %d", code, exitUsage)
	}
	wantOutput(t, "invalidate-tags product/7 \xff escaped:a%0Ab unused", exitOK, "", "")
	if _, found := m.Get("kept"); !found || m.Len() != 1 {
		t.Errorf("%d entries remain, want only %q", m.Len(), "kept")
	}
}

// A shell leaves a carriage return on each line of a script from Windows.
func TestCarriageReturnIsRefused(t *testing.T) {
	c := newShop(t)
	serve(t, c)
	for _, args := range [][]string{
		{"invalidate-tags", "product/7\r"},
		{"del", "greeting", "other\r"},
		{"set", "greeting\r"},
		{"keys", "-prefix", "g\r"},
		{"del", "greeting", "-m", "pages\r"},
	} {
		code, _, stderr := command(t, "x", args...)
		if code != exitUsage || !strings.Contains(stderr, "carriage return") {
			t.Errorf("imdgo %q: exit code %d, stderr %q; want a usage error with the cause", args, code, stderr)
		}
	}
	wantOutput(t, "get greeting", exitOK, "hello", "")
	mustRun(t, "", "set", "escaped:a%0D", "b\r")
	if v, _ := c.Get("a\r"); v != "b\r" {
		t.Errorf("the escaped key has the value %q, want it unchanged", v)
	}
}

func TestTextDoesNotReplaceABooleanByMistake(t *testing.T) {
	c := newShop(t)
	serve(t, c)
	check(t, c.Set("checkout", true))
	wantOutput(t, "set checkout False", exitUsage, "", "-text")
	wantOutput(t, "set checkout False -text", exitOK, "", "")
	if v, _ := c.Get("checkout"); v != "False" {
		t.Errorf("got %#v, want the text", v)
	}
}

func TestUsageErrorsQuoteAtMostALine(t *testing.T) {
	serve(t, newShop(t))
	long := strings.Repeat("x", 2000)
	lines := []string{"*", "status *", "get -*", "set -ttl * k v", "expire k *", "completion *", "remove *"}
	for _, line := range lines {
		_, _, stderr := command(t, "", strings.Fields(strings.ReplaceAll(line, "*", long))...)
		if stderr == "" || len(stderr) > 400 {
			t.Errorf("imdgo %s: the error has %d bytes: %.200s", line, len(stderr), stderr)
		}
	}
}

func TestInvalidateReportsPendingRemoval(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, api := startCluster(t, loseQuorum)
		code, out := runAgainst(t, api, "invalidate-tags product/7")
		if code != exitUnknownOutcome || !strings.Contains(out, "still pending") {
			t.Errorf("got exit code %d and output %q, want 5 and a pending invalidation", code, out)
		}
		runAgainst(t, api, "recover n1") // so that Close can apply the removal
	})
}

func TestCommandsDoNotCountAsReads(t *testing.T) {
	c := newShop(t)
	serve(t, c)
	before := c.Stats()
	wantOutput(t, "get greeting", exitOK, "hello", "")
	wantOutput(t, "del greeting nothing", exitNotFound, "", "no such entry")
	if s := c.Stats(); s.Hits != before.Hits || s.Misses != before.Misses {
		t.Errorf("commands counted as %d hits and %d misses, want none", s.Hits-before.Hits, s.Misses-before.Misses)
	}
}

func TestUnboundedStdin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		silent, w := io.Pipe()
		defer w.Close()
		for stdin, want := range map[io.Reader]int{silent: exitInterrupted, rand.Reader: exitFailed} {
			ctx, interrupt := context.WithTimeout(t.Context(), time.Second)
			if code := run(ctx, []string{"set", "k"}, stdin, io.Discard, io.Discard); code != want {
				t.Errorf("%T: exit code %d, want %d", stdin, code, want)
			}
			interrupt()
		}
	})
}

func TestThroughNginx(t *testing.T) { // see serve
	testtier.Long(t)
	t.Run("data", TestDataCommands)
	t.Run("tags", TestInvalidate)
	t.Run("bytes", TestValuesRoundTrip)
	t.Run("keys", TestPrintedKeysCanBePassedBack)
	t.Run("inspection", TestInspectionCommands)
	t.Run("following", TestFollowingEvents)
	t.Run("tokens", TestTokenFile)
	t.Run("redirect", func(t *testing.T) {
		url, moved := testproxy.Start(t, admin.Handler(newShop(t), admin.WithoutAuth()))
		for _, u := range invocations {
			wantOutput(t, u.line+" -addr "+moved, exitFailed, "", "redirects to "+url+": ")
		}
	})
}
