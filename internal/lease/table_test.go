package lease

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/raft/group"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
)

var (
	a, b, c = owner{1, 1}, owner{2, 1}, owner{2, 2}
	key     = subject{name: "m", key: "k"}
)

// gets returns a function that checks the result of a request for a claim.
func gets(t *testing.T, want Verdict) func(Verdict, *obstacle) {
	return func(got Verdict, o *obstacle) {
		t.Helper()
		if got != want || (o != nil) != (want == Busy) {
			t.Errorf("got verdict %d with obstacle %v, want %d", got, o, want)
		}
	}
}

func TestUpdatesTakeTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		table := newTable()
		gets(t, Claimed)(table.takeUpdate(key, a))
		gets(t, Busy)(table.takeUpdate(key, b))
		gets(t, Busy)(table.takeUpdate(key, c))
		table.end(key, b, Found) // it has no claim
		gets(t, Busy)(table.takeUpdate(key, b))
		table.end(key, a, Found)
		gets(t, Busy)(table.takeUpdate(key, a))
		gets(t, Busy)(table.takeUpdate(key, c))
		gets(t, Claimed)(table.takeUpdate(key, b))
		time.Sleep(updateHold) // b has died
		table.leave(key, c)
		gets(t, Claimed)(table.takeUpdate(key, a))
		if table.end(key, a, Found); table.isWanted(key) || len(table.claims) > 0 {
			t.Error("a claim is left")
		}
	})
}

func TestOneNodeLoads(t *testing.T) {
	wants := func(by owner) loader { return loader{owner: by, changed: 3, now: 5, maxAge: time.Minute} }
	for name, test := range map[string]struct {
		then        func(*table)
		waited, new Verdict // for a node that has waited, and for one that comes later
	}{
		"the load runs":           {func(*table) { time.Sleep(loadHold - 1) }, Busy, Busy},
		"its node has died":       {func(*table) { time.Sleep(loadHold) }, Claimed, Claimed},
		"its callers have left":   {func(t *table) { t.end(key, a, Found) }, Claimed, Claimed},
		"it has failed":           {func(t *table) { t.end(key, a, Free) }, Free, Claimed},
		"the source has no value": {func(t *table) { t.end(key, a, Absent) }, Absent, Claimed},
		"it hangs": {func(t *table) {
			for range 2 * time.Minute / renewPause {
				time.Sleep(renewPause)
				t.renewLoad(key, a, 5, 0)
			}
		}, Claimed, Claimed},
		"a new leader hears of it": {func(t *table) { clear(t.claims); t.renewLoad(key, a, 5, 0) }, Busy, Busy},
		"it has hung": {func(t *table) { clear(t.claims); t.renewLoad(key, a, 5, time.Hour) },
			Claimed, Claimed},
	} {
		t.Run(name, func(t *testing.T) {
			for _, next := range []struct {
				waits   bool
				changed uint64
				want    Verdict
			}{{true, 3, test.waited}, {false, 3, test.new}, {true, 6, Claimed}} { // the last one comes after a removal
				synctest.Test(t, func(t *testing.T) {
					table := newTable()
					gets(t, Claimed)(table.takeLoad(key, wants(a)))
					gets(t, Claimed)(table.takeLoad(key, wants(a))) // the request was sent twice
					test.then(table)
					l := wants(b)
					l.waits, l.changed = next.waits, next.changed
					gets(t, next.want)(table.takeLoad(key, l))
				})
			}
		})
	}
}

func TestClaimsAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		table := newTable()
		for i := range maxClaims {
			gets(t, Claimed)(table.takeLoad(subject{key: fmt.Sprint(i)}, loader{owner: a}))
		}
		gets(t, Free)(table.takeLoad(key, loader{owner: b}))
		gets(t, Free)(table.takeUpdate(key, b))
		time.Sleep(2 * loadHold)
		if gets(t, Claimed)(table.takeUpdate(key, b)); len(table.claims) != 1 {
			t.Errorf("%d claims are left", len(table.claims))
		}
	})
}

// rejects reports whether a leader rejects a request as malformed, before it looks for the group.
func rejects[Req, Resp any, Q request[Req, Resp], R response[Resp]](t *testing.T, _ rpc.Method[Req, Resp], q Req) bool {
	claims := New(nil, func(uint16) *group.Group { return nil }, nil)
	return errors.Is(handle(t.Context(), claims, 1, Q(&q), R(new(Resp))), errMalformed)
}

func TestRequestsAreBounded(t *testing.T) {
	one, two, longKey := []string{"k"}, []string{"k", "l"}, strings.Repeat("k", command.MaxKey+1)
	for name, keys := range map[string][]string{
		"no key": nil, "too many keys": make([]string, MaxKeys+1), "a long key": {longKey},
	} {
		if !rejects(t, methodLookup, lookupRequest{Keys: keys}) ||
			!rejects(t, methodAcquireLoad, acquireLoadRequest{Keys: keys}) ||
			!rejects(t, methodRenewLoad, renewLoadRequest{Keys: keys}) ||
			!rejects(t, methodReleaseLoad, releaseLoadRequest{Keys: keys}) {
			t.Errorf("a request with %s is valid", name)
		}
	}
	longName := requestHeader{Map: strings.Repeat("m", command.MaxName+1)}
	for name, rejected := range map[string]bool{
		"a long update key":  rejects(t, methodAcquireUpdate, acquireUpdateRequest{Key: longKey}),
		"a long release key": rejects(t, methodReleaseUpdate, releaseUpdateRequest{Key: longKey}),
		"a long name":        rejects(t, methodLookup, lookupRequest{longName, one}),
		"too few versions":   rejects(t, methodAcquireLoad, acquireLoadRequest{Keys: two, Old: []uint64{1}}),
		"too many statuses":  rejects(t, methodReleaseLoad, releaseLoadRequest{Keys: one, Statuses: []Verdict{0, 0}}),
	} {
		if !rejected {
			t.Errorf("a request with %s is valid", name)
		}
	}
	if rejects(t, methodAcquireLoad, acquireLoadRequest{Keys: two, Old: []uint64{1, 2}}) {
		t.Error("a valid request is rejected")
	}
	if handlers[0] != nil || handlers[uint8(methodReleaseUpdate)+1] != nil {
		t.Error("an unknown method has a handler")
	}
}

func TestResponsesNeedOneElementForEachKey(t *testing.T) {
	keys := []string{"k", "l"}
	if (&lookupRequest{Keys: keys}).Matches(&lookupResponse{Changed: []uint64{1}}) ||
		(&acquireLoadRequest{Keys: keys}).Matches(&acquireLoadResponse{Statuses: []Verdict{Claimed}}) {
		t.Error("a response with one element for two keys is accepted")
	}
}
