package lease

import (
	"errors"
	"strings"
	"testing"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/raft/group"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
)

// rejects reports whether a leader rejects a request as malformed, before it looks for the group.
func rejects[Req, Resp any](t *testing.T, method rpc.Method[Req, Resp], q Req) bool {
	manager := New(nil, func(uint16) *group.Group { return nil }, nil)
	defer manager.Close()
	call := rpc.Call{Method: uint8(method), Request: &q, Response: new(Resp)}
	return errors.Is(manager.handle(t.Context(), 1, call), errMalformed)
}

func TestRequestsAreBounded(t *testing.T) {
	longKey, full := strings.Repeat("k", command.MaxKey+1), keySet{Keys: make([]string, MaxKeys)}
	full.IDs = make([]uint64, MaxKeys)
	for name, keys := range map[string]keySet{
		"no key": {}, "too many keys": {Keys: make([]string, MaxKeys+1), IDs: make([]uint64, MaxKeys+1)},
		"a long key": {Keys: []string{longKey}, IDs: k.IDs}, "no ID": {Keys: k.Keys},
		"a long name": {Map: strings.Repeat("m", command.MaxName+1), Keys: k.Keys, IDs: k.IDs},
	} {
		if !rejects(t, methodBatch, batchRequest{Lookups: []keySet{keys}}) ||
			!rejects(t, methodBatch, batchRequest{Acquires: []acquire{{keySet: keys}}}) ||
			!rejects(t, methodBatch, batchRequest{Releases: []release{{keySet: keys}}}) ||
			!rejects(t, methodAwaitLoad, awaitRequest{keySet: keys}) ||
			!rejects(t, methodRenewLoad, renewRequest{keySet: keys}) {
			t.Errorf("a request with %s was accepted, want it rejected", name)
		}
	}
	long, oneVersion := updateKey{Key: longKey}, []acquire{{keySet: full, Old: []uint64{1}}}
	for name, rejected := range map[string]bool{
		"a long update key":   rejects(t, methodAcquireUpdate, acquireUpdateRequest{updateKey: long}),
		"a long release key":  rejects(t, methodReleaseUpdate, releaseUpdateRequest{updateKey: long}),
		"too few versions":    rejects(t, methodBatch, batchRequest{Acquires: oneVersion}),
		"too many versions":   rejects(t, methodAwaitLoad, awaitRequest{keySet: k, Old: versions{1, 1}}),
		"too many outcomes":   rejects(t, methodBatch, batchRequest{Releases: []release{{k, []bool{true, true}}}}),
		"too many total keys": rejects(t, methodBatch, batchRequest{Lookups: []keySet{full, k}}),
	} {
		if !rejected {
			t.Errorf("a request with %s was accepted, want it rejected", name)
		}
	}
	if rejects(t, methodBatch, batchRequest{Acquires: []acquire{{keySet: k, Old: []uint64{1}}}}) {
		t.Error("a valid request is rejected")
	}
	for _, q := range []checkTagsRequest{{Since: []uint64{1}}, {Tags: []command.Tags{{1}}, Since: []uint64{1}}} {
		if !rejects(t, methodCheckTags, q) {
			t.Errorf("request %+v was accepted, want it rejected", q)
		}
	}
	for _, unknown := range []uint8{0, uint8(methodCheckTags) + 1} {
		if call, _ := mux.Decode([]byte{unknown}); call.Request != nil {
			t.Errorf("unknown method %d has a handler", unknown)
		}
	}
}

func TestResponsesNeedOneElementPerKey(t *testing.T) {
	two := keySet{Keys: []string{"k", "l"}}
	short := Result{Statuses: []Status{Granted}, Changed: []uint64{1}, Removed: []uint64{1}}
	shortForeign := Result{Statuses: make([]Status, 2), Changed: make([]uint64, 2), Foreign: make([]Entry, 1)}
	if two.Matches(&pollResponse{Result: shortForeign}) {
		t.Error("a response with too few foreign entries is accepted")
	}
	if (&batchRequest{Lookups: []keySet{two}}).Matches(&batchResponse{Lookups: []Result{short}}) ||
		(&batchRequest{Acquires: []acquire{{keySet: two}}}).Matches(&batchResponse{Acquires: []Result{short}}) ||
		(&batchRequest{Acquires: []acquire{{keySet: k}}}).Matches(&batchResponse{}) ||
		(&awaitRequest{keySet: two}).Matches(&pollResponse{Result: short}) {
		t.Error("a response with too few elements is accepted")
	}
}
