package lease

import (
	"errors"
	"slices"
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
	longKey := strings.Repeat("k", command.MaxKey+1)
	sized := func(n int) keySet { return keySet{Keys: make([]string, n), IDs: make([]uint64, n)} }
	for name, test := range map[string]struct {
		keys    keySet
		isValid bool
	}{
		"one key":       {k, true},
		"the most keys": {sized(MaxKeys), true},
		"no key":        {},
		"too many keys": {keys: sized(MaxKeys + 1)},
		"a long key":    {keys: keySet{Keys: []string{longKey}, IDs: k.IDs}},
		"no ID":         {keys: keySet{Keys: k.Keys}},
		"a long name":   {keys: keySet{Map: strings.Repeat("m", command.MaxName+1), Keys: k.Keys, IDs: k.IDs}},
	} {
		keys := test.keys
		old := make([]uint64, len(keys.Keys))
		for request, isRejected := range map[string]bool{
			"lookup":  rejects(t, methodBatch, batchRequest{Lookups: []keySet{keys}}),
			"acquire": rejects(t, methodBatch, batchRequest{Acquires: []acquire{{keys, old}}}),
			"renewal": rejects(t, methodBatch, batchRequest{Renewals: []renewal{{keySet: keys}}}),
			"release": rejects(t, methodBatch, batchRequest{Releases: []keySet{keys}}),
			"poll":    rejects(t, methodAwaitLoad, awaitRequest{keySet: keys}),
		} {
			if isRejected == test.isValid {
				t.Errorf("%s with %s: rejected = %t", request, name, isRejected)
			}
		}
	}
}

func TestMalformedRequestsAreRejected(t *testing.T) {
	long := updateKey{Key: strings.Repeat("k", command.MaxKey+1)}
	full := []keySet{{Keys: make([]string, MaxKeys), IDs: make([]uint64, MaxKeys)}}
	one := []uint64{1}
	for name, isRejected := range map[string]bool{
		"a long update key":  rejects(t, methodAcquireUpdate, acquireUpdateRequest{updateKey: long}),
		"a long release key": rejects(t, methodReleaseUpdate, releaseUpdateRequest{updateKey: long}),
		"too few versions":   rejects(t, methodBatch, batchRequest{Acquires: []acquire{{keySet: k}}}),
		"too many versions":  rejects(t, methodBatch, batchRequest{Acquires: []acquire{{k, []uint64{1, 1}}}}),
		"a release too many": rejects(t, methodBatch, batchRequest{Lookups: full, Releases: []keySet{k}}),
		"a renewal too many": rejects(t, methodBatch, batchRequest{Lookups: full, Renewals: []renewal{{k, 1}}}),
		"a lease too many":   rejects(t, methodBatch, batchRequest{Lookups: full, Acquires: []acquire{{k, one}}}),
		"too few tags":       rejects(t, methodCheckTags, checkTagsRequest{Since: one}),
		"a truncated tag":    rejects(t, methodCheckTags, checkTagsRequest{Tags: []command.Tags{{1}}, Since: one}),
	} {
		if !isRejected {
			t.Errorf("a request with %s was accepted, want it rejected", name)
		}
	}
	for _, unknown := range []uint8{0, uint8(methodCheckTags) + 1} {
		call, _ := mux.Decode([]byte{unknown})
		if call.Request != nil {
			t.Errorf("unknown method %d has a handler", unknown)
		}
	}
}

func TestResponsesNeedOneElementPerKey(t *testing.T) {
	for n := range 3 {
		statuses := []Result{{Statuses: make([]Status, n), Changed: []uint64{1}}}
		changes := []Result{{Statuses: []Status{Granted}, Changed: make([]uint64, n)}}
		results := slices.Repeat([]Result{{Statuses: []Status{Granted}, Changed: []uint64{1}}}, n)
		acquires := batchRequest{Acquires: []acquire{{keySet: k}}}
		lookups := batchRequest{Lookups: []keySet{k}}
		poll := awaitRequest{keySet: k}
		tags := checkTagsRequest{Tags: make([]command.Tags, 1)}
		for name, matches := range map[string]bool{
			"statuses":           acquires.Matches(&batchResponse{Acquires: statuses}),
			"changes of leases":  acquires.Matches(&batchResponse{Acquires: changes}),
			"results of leases":  acquires.Matches(&batchResponse{Acquires: results}),
			"changes of lookups": lookups.Matches(&batchResponse{Lookups: changes}),
			"results of lookups": lookups.Matches(&batchResponse{Lookups: results}),
			"states":             poll.Matches(&awaitResponse{Busy: make([]bool, n)}),
			"invalidations":      tags.Matches(&checkTagsResponse{First: make([]uint64, n)}),
		} {
			if matches != (n == 1) {
				t.Errorf("a response with %d %s for one key: accepted = %t", n, name, matches)
			}
		}
	}
}
