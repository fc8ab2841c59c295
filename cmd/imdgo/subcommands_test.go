package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/admin"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/manage"
	"github.com/inelpandzic/imdgo/internal/manage/openapi"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// An invocation is a command line that is expected to succeed.
type invocation struct {
	line string
	// want is a substring of a read-only command's output, in both text and JSON.
	want string
	// prepare sets up the cluster, and applied reports whether a write took effect.
	prepare func(*imdgotest.Cluster)
	applied func(*imdgo.Cache) bool
}

// invocations covers every subcommand that contacts a member.
var invocations = []invocation{
	{line: "status", want: "safe to stop any one member"},
	{line: "members", want: "follower"},
	{line: "doctor"},
	{line: "events", want: "leader_elected"},
	{line: "top -n 1", want: "follower"},
	{line: "verify", want: "replicas"},
	{line: "maps", want: "S3FIFO"},
	{line: "partitions", want: "n3", prepare: func(c *imdgotest.Cluster) {
		m, _ := imdgo.OpenPartitionedMap[int, int](c.Node("n1").Cache, "m")
		_ = m.Set(context.Background(), 1, 1)
	}},
	{line: "keys", want: "user/42"},
	{line: "get user/42", want: "Ada"},
	{line: "ttl user/42"},
	{line: "set user/42 Bob", applied: func(c *imdgo.Cache) bool { v, _ := c.Get("user/42"); return v == "Bob" }},
	{line: "set new 1 -if-absent", applied: func(c *imdgo.Cache) bool { _, ok := c.Get("new"); return ok }},
	{line: "del user/42", applied: func(c *imdgo.Cache) bool { _, ok := c.Get("user/42"); return !ok }},
	{line: "invalidate-tags product/7", prepare: func(c *imdgotest.Cluster) {
		m, _ := imdgo.OpenMap[string, int](c.Node("n1").Cache, "m", tagWithKey)
		_ = m.Set(context.Background(), "product/7", 1)
	}, applied: func(c *imdgo.Cache) bool { return c.Stats().Entries == 1 }},
	{line: "clear -default", applied: func(c *imdgo.Cache) bool { return c.Stats().Entries == 0 }},
	{line: "expire user/42 1h", applied: func(c *imdgo.Cache) bool {
		m, _ := manage.Of(c).Map("")
		e, _ := m.Read(context.Background(), "user/42", false)
		return !e.ExpiresAt.IsZero()
	}},
	{line: "transfer n2", applied: func(c *imdgo.Cache) bool { return strings.HasPrefix(c.Stats().Leader, "n2") }},
	{line: "remove n3", prepare: func(c *imdgotest.Cluster) { c.Kill("n3") },
		applied: func(c *imdgo.Cache) bool { return len(c.Cluster().Members()) == 2 }},
	{line: "recover n1", prepare: loseQuorum, applied: func(c *imdgo.Cache) bool { return c.Stats().Leader != "" }},
}

func loseQuorum(c *imdgotest.Cluster) { c.Kill("n2"); c.Kill("n3") }

// proxyResponses are responses that do not come from a member, with the exit codes expected for a read and
// a write.
var proxyResponses = []struct {
	status      int
	body        string
	read, write int
}{
	{301, "", exitFailed, exitFailed},
	{302, "", exitFailed, exitFailed},
	{308, "", exitFailed, exitFailed},
	{200, "<h1>Sign in</h1>", exitFailed, exitUnknownOutcome},
	{200, "{}", exitFailed, exitUnknownOutcome},
	{200, `{"applied":"no"}`, exitFailed, exitUnknownOutcome},
	{202, "", exitFailed, exitUnknownOutcome},
	{404, `{"detail":"Not Found"}`, exitFailed, exitFailed},
	{413, "<html>", exitFailed, exitFailed},
	{502, "<html>", exitUnreachable, exitUnknownOutcome},
	{504, `{"detail":"upstream timed out"}`, exitUnreachable, exitUnknownOutcome},
}

// inMemory passes requests to a handler without a network, so that tests can use synctest.
type inMemory http.HandlerFunc

func (h inMemory) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	h(w, r.Clone(r.Context()))
	return w.Result(), nil
}

// runAgainst runs a command line against a handler, and returns its combined output.
func runAgainst(t *testing.T, h http.HandlerFunc, line string) (code int, output string) {
	var out strings.Builder
	code = runWithPrinter(t, h, line, printer{out: &out})
	return code, out.String()
}

func runWithPrinter(t *testing.T, h http.HandlerFunc, line string, to printer) (code int) {
	client, err := newClient()
	check(t, err)
	client.Transport = inMemory(h)
	c := &cli{ctx: t.Context(), stdout: to, stderr: to, http: client}
	args := strings.Fields(line)
	all := subcommands()
	return c.run(all[slices.IndexFunc(all, func(v subcommand) bool { return v.name == args[0] })], args[1:])
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// startCluster returns a three-node cluster with one entry, and the management API of its leader, n1.
func startCluster(t *testing.T, prepare func(*imdgotest.Cluster)) (*imdgotest.Cluster, http.HandlerFunc) {
	c := imdgotest.NewCluster(t, 3)
	n1 := c.Node("n1").Cache
	check(t, errors.Join(n1.Cluster().TransferLeadership(t.Context(), "n1"), n1.Set("user/42", "Ada")))
	if prepare != nil {
		prepare(c)
	}
	time.Sleep(10 * time.Second)
	return c, admin.Handler(n1, admin.WithoutAuth()).ServeHTTP
}

// A command succeeds if and only if the member has carried it out, in either output format.
func TestExitCodeMatchesOutcome(t *testing.T) {
	testtier.Standard(t)
	for _, v := range subcommands() {
		if !slices.ContainsFunc(invocations, func(u invocation) bool { return strings.Fields(u.line)[0] == v.name }) &&
			!slices.Contains([]string{"demo", "completion", "version"}, v.name) {
			t.Errorf("add imdgo %s to invocations", v.name)
		}
	}
	for _, u := range invocations {
		for _, line := range []string{u.line, u.line + " -json"} {
			t.Run(line, func(t *testing.T) { synctest.Test(t, func(t *testing.T) { u.try(t, line) }) })
		}
	}
}

func (u invocation) try(t *testing.T, line string) {
	c, api := startCluster(t, u.prepare)
	for _, other := range proxyResponses {
		code, out := runAgainst(t, func(w http.ResponseWriter, r *http.Request) {
			if u.applied != nil && r.Method == http.MethodGet { // the proxy intercepts only the write itself
				api(w, r)
				return
			}
			if other.status/100 == 3 {
				w.Header().Set("Location", "https://new.example/imdgo"+r.URL.RequestURI())
			}
			w.WriteHeader(other.status)
			_, _ = io.WriteString(w, other.body)
		}, line)
		if u.applied == nil && code != other.read || u.applied != nil && code != other.write ||
			other.status/100 == 3 && !strings.Contains(out, "https://new.example/imdgo: ") {
			t.Errorf("proxy response %+v: unexpected exit code %d or output: %s", other, code, out)
		}
	}
	if u.applied != nil && u.applied(c.Node("n1").Cache) {
		t.Error("the write was applied before the command ran")
	}
	code, out := runAgainst(t, api, line)
	if code != exitOK || !strings.Contains(out, u.want) || line != u.line && !json.Valid([]byte(out)) {
		t.Errorf("got exit code %d and output %q, want 0 and output in the requested format containing %q", code, out,
			u.want)
	}
	time.Sleep(2 * time.Second) // until the member list is refreshed
	if u.applied != nil && !u.applied(c.Node("n1").Cache) {
		t.Error("the write was not applied")
	}
}

func TestSubcommandsWithoutQuorum(t *testing.T) {
	testtier.Standard(t)
	synctest.Test(t, func(t *testing.T) {
		_, api := startCluster(t, loseQuorum)
		for _, u := range invocations {
			if u.line == "recover n1" {
				continue
			}
			code, out := runAgainst(t, api, u.line)
			if withJSON, _ := runAgainst(t, api, u.line+" -json"); withJSON != code ||
				u.applied != nil && code == exitOK ||
				(u.line == "status" || u.line == "doctor") && code != exitUnhealthy {
				t.Errorf("imdgo %s: unexpected exit codes: %d as text, %d with -json: %s", u.line, code, withJSON, out)
			}
		}
		runAgainst(t, api, "recover n1")
	})
}

func TestAgesComeFromTheServer(t *testing.T) {
	for _, skew := range []time.Duration{-time.Hour, time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			clock := imdgotest.NewClock()
			clock.Skew("n1", time.Now().Add(skew).Sub(clock.Node("n1").Now()))
			c, err := imdgo.New(imdgo.WithClock(clock.Node("n1")))
			check(t, err)
			defer c.Close()
			for _, name := range []string{"earlier", "latest"} {
				time.Sleep(time.Minute)
				manage.Of(c).AddEvent(0, name, "", nil)
			}
			lastSeen := regexp.MustCompile(`"last_seen":"\d+`) // unaffected by WithClock
			api := func(w http.ResponseWriter, r *http.Request) {
				resp := httptest.NewRecorder()
				admin.Handler(c, admin.WithoutAuth()).ServeHTTP(resp, r)
				_, _ = w.Write(lastSeen.ReplaceAll(resp.Body.Bytes(), []byte(`"last_seen":"1999`)))
			}
			if _, out := runAgainst(t, api, "top -n 1"); !regexp.MustCompile(`(?s)▁{50}.* [12]s ago`).MatchString(out) {
				t.Errorf("imdgo top: want a full sparkline and a last contact 1s or 2s ago; got\n%s", out)
			}
			for _, filter := range []string{"-n 1", "-since 30s", "-n 1 -json", "-since 30s -json"} {
				_, out := runAgainst(t, api, "events "+filter)
				if !strings.Contains(out, "latest") || strings.Contains(out, "earlier") {
					t.Errorf("imdgo events %s: want only the latest event; got\n%s", filter, out)
				}
			}
		})
	}
}

func TestMembersShowsStates(t *testing.T) {
	testtier.Standard(t)
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 5, imdgotest.WithManualStart())
		api := admin.Handler(c.Start("n1").Cache, admin.WithoutAuth()).ServeHTTP
		want := func(line, text string, count int) {
			t.Helper()
			if code, out := runAgainst(t, api, line); code != exitOK || strings.Count(out, text) != count {
				t.Errorf("imdgo %s: exit code %d, want 0 and %d times %q in\n%s", line, code, count, text, out)
			}
		}
		want("members", "no members yet (state: discovering)", 1)
		want("members -json", `"state":"discovering"`, 1)

		for _, name := range []string{"n2", "n3", "n4", "n5"} {
			c.Start(name)
		}
		c.WaitReady()
		time.Sleep(2 * time.Second)
		for range 30 { // no state in a healthy cluster: five members, and n1 itself
			want("members -json", `"state":""`, 6)
			time.Sleep(100 * time.Millisecond)
		}

		c.Partition([]string{"n1", "n2"}, []string{"n3", "n4", "n5"})
		time.Sleep(10 * time.Second)
		want("members", "follower (leaderless)", 2)
		want("members -json", `"state":"leaderless"`, 3) // n1 also reports its own
		c.Isolate("n2")
		time.Sleep(10 * time.Second)
		want("members", "follower (leaderless)", 1)

		c.Heal()
		c.WaitReady()
		time.Sleep(5 * time.Second)
		want("members -json", `"state":""`, 6)
	})
}

func TestMemberThatHasJustDied(t *testing.T) {
	testtier.Standard(t)
	synctest.Test(t, func(t *testing.T) {
		c, api := startCluster(t, nil)
		c.Kill("n3")
		var all string
		for range 50 {
			time.Sleep(100 * time.Millisecond)
			for _, line := range []string{"members", "doctor"} {
				_, out := runAgainst(t, api, line)
				all += out
				if regexp.MustCompile(`\b(now|0s)\b`).MatchString(out) {
					t.Fatalf("imdgo %s printed a time as now or 0s:\n%s", line, out)
				}
			}
		}
		if !strings.Contains(all, "member_unreachable on n3") || !strings.Contains(all, "4s ago") {
			t.Error(all)
		}
	})
}

func TestEveryNameOfAMemberWorks(t *testing.T) {
	testtier.Standard(t)
	const domain = ".cache.shop.svc.cluster.local"
	for _, suffix := range []string{"", ":6701", domain, domain + ":6701"} {
		synctest.Test(t, func(t *testing.T) {
			hosts := []string{"cache-0" + domain, "cache-1" + domain, "cache-2" + domain}
			c := imdgotest.NewCluster(t, 0, imdgotest.WithManualStart(),
				imdgotest.WithCacheOptions(imdgo.WithMembers(hosts...)))
			for _, host := range hosts {
				c.Start(host)
			}
			c.WaitReady()
			api := admin.Handler(c.Node(hosts[0]).Cache, admin.WithoutAuth()).ServeHTTP
			do := func(line string) {
				t.Helper()
				time.Sleep(10 * time.Second)
				for _, read := range []string{"status", "members", "doctor", "events"} {
					_, out := runAgainst(t, api, read)
					long := regexp.MustCompile(`/[0-9a-f]{16}|(^|\n|  | on )cache-\d\.`)
					if long.MatchString(out) {
						t.Errorf("imdgo %s printed a full member ID or host instead of the short name: %s", read, out)
					}
				}
				if code, out := runAgainst(t, api, line+suffix); code != exitOK {
					t.Errorf("imdgo %s: exit code %d, want 0: %s", line+suffix, code, out)
				}
			}
			do("transfer cache-1")
			c.Kill(hosts[2])
			do("remove cache-2")
			c.Kill(hosts[1])
			do("recover cache-0")
		})
	}
}

// The partitions that the command names must be exactly those that restart empty.
func TestRemoveNamesTheLostPartitions(t *testing.T) {
	testtier.Standard(t)
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3, imdgotest.WithDataDirs(t.TempDir()),
			imdgotest.WithCacheOptions(imdgo.WithReplicationFactor(1)))
		n1 := c.Node("n1").Cache
		m, err := imdgo.OpenPartitionedMap[int, int](n1, "m")
		check(t, err)
		check(t, m.Set(t.Context(), 1, 1))
		time.Sleep(3 * time.Second)
		c.Kill("n3")
		time.Sleep(10 * time.Second)
		api := admin.Handler(n1, admin.WithoutAuth()).ServeHTTP
		_, out := runAgainst(t, api, "partitions")
		if !regexp.MustCompile(`- +- +- +0 of 1 +n3\(unreachable\)`).MatchString(out) {
			t.Errorf("imdgo partitions does not show what n3 holds:\n%s", out)
		}

		code, out := runAgainst(t, api, "remove n3")
		time.Sleep(10 * time.Second)
		want := "lose their entries:"
		for _, p := range n1.Cluster().Partitions() {
			if p.Lost > 0 {
				want += fmt.Sprint(" ", p.ID)
			}
		}
		if code != exitOK || !strings.HasSuffix(out, want+"\n") {
			t.Errorf("got exit code %d and output %q, want 0 and %q", code, out, want)
		}
	})
}

func TestRemoveNamesTheLossOfAMemberThatStillSeemsReachable(t *testing.T) {
	for status, wantsLoss := range map[int]bool{http.StatusNoContent: true, http.StatusConflict: false} {
		_, out := runAgainst(t, func(w http.ResponseWriter, r *http.Request) {
			if r.Method == http.MethodDelete {
				w.WriteHeader(status)
				return
			}
			_, _ = io.WriteString(w, `{"members":[{"node_id":"n3:6701/0123456789abcdef","name":"n3",
				"partitions_lost_if_removed":[2,5]}]}`)
		}, "remove n3")
		if strings.Contains(out, "lose their entries: 2 5") != wantsLoss {
			t.Errorf("after status %d, the output is %q; want the loss: %v", status, out, wantsLoss)
		}
	}
}

func TestFormerMemberIsNoLiveReplica(t *testing.T) {
	ids := []string{"n1:6701/0123456789abcdef", "n2:6701/0123456789abcdef"}
	p := openapi.Partition{Leader: ids[1], Holders: ids, Replicas: ids, DesiredReplicas: 2}
	cells := partitionCells(p, memberList{Members: []openapi.Member{{NodeID: ids[0]}}})
	if want := []any{"", "1 of 2", "n1 n2(unreachable)"}; !slices.Equal(cells[3:], want) {
		t.Errorf("the leader, replicas and members are %q, want %q", cells[3:], want)
	}
}

// An empty map does not tell a member that has not opened it whether its entries need tags.
func TestSetWarnsIfTheProgramMayNotSeeTheEntry(t *testing.T) {
	testtier.Standard(t)
	synctest.Test(t, func(t *testing.T) {
		_, api := startCluster(t, func(c *imdgotest.Cluster) {
			m, err := imdgo.OpenMap[string, int](c.Node("n2").Cache, "m", tagWithKey)
			check(t, err)
			check(t, m.Set(t.Context(), "expired", 1, imdgo.TTL(time.Second)))
		})
		code, out := runAgainst(t, api, "set -m m k 2")
		if code != exitOK || !strings.Contains(out, "your program may not see the entry") {
			t.Errorf("got exit code %d and output %q, want 0 and a warning", code, out)
		}
	})
}
