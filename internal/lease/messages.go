package lease

import (
	"context"
	"slices"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
)

// The methods. Their numbers are on the wire: new ones are only appended. The keys of the messages are short, because
// every load and every update sends them.
const (
	methodLookup        rpc.Method[lookupRequest, lookupResponse]               = 1
	methodAcquireLoad   rpc.Method[acquireLoadRequest, acquireLoadResponse]     = 2
	methodRenewLoad     rpc.Method[renewLoadRequest, ack]                       = 3
	methodReleaseLoad   rpc.Method[releaseLoadRequest, ack]                     = 4
	methodAcquireUpdate rpc.Method[acquireUpdateRequest, acquireUpdateResponse] = 5
	methodReleaseUpdate rpc.Method[releaseUpdateRequest, ack]                   = 6
)

// request is a pointer to a request of type Req, whose response has type Resp.
type request[Req, Resp any] interface {
	*Req
	Header() *requestHeader
	// IsValid reports whether a node can have sent the request.
	IsValid() bool
	// Matches reports whether a leader can have sent a response to the request.
	Matches(*Resp) bool
	// Timeout returns how long the leader lets the request wait.
	Timeout() time.Duration
	Serve(context.Context, server, *Resp)
}

// response is a pointer to a response of type Resp.
type response[Resp any] interface {
	*Resp
	Header() *ack
}

// requestHeader names the map that a request to the leader of a group concerns.
type requestHeader struct {
	Group uint16 `msgpack:"group"`
	Map   string `msgpack:"map"`
	Index uint64 `msgpack:"index"` // the leader first applies its log up to here
}

func (h *requestHeader) Header() *requestHeader { return h }
func (h *requestHeader) Timeout() time.Duration { return maxWait }

func (h *requestHeader) loadOf(key string) subject   { return subject{h.Group, false, h.Map, key} }
func (h *requestHeader) updateOf(key string) subject { return subject{h.Group, true, h.Map, key} }

// ack is the header of every response.
type ack struct {
	Index uint64 `msgpack:"index"` // of the log entry with the group's last write, or of a later one
}

func (a *ack) Header() *ack { return a }

func areValidKeys(keys ...string) bool {
	return len(keys) > 0 && len(keys) <= MaxKeys &&
		!slices.ContainsFunc(keys, func(key string) bool { return len(key) > command.MaxKey })
}

// lookupRequest asks when some keys last changed.
type lookupRequest struct {
	requestHeader
	Keys []string `msgpack:"keys"`
}

type lookupResponse struct {
	ack
	Version uint64   `msgpack:"version"` // of the group's last write
	Changed []uint64 `msgpack:"changed"` // the version of each key's last change; it may be too high
}

func (q *lookupRequest) IsValid() bool                  { return areValidKeys(q.Keys...) }
func (q *lookupRequest) Matches(r *lookupResponse) bool { return len(r.Changed) == len(q.Keys) }

// acquireLoadRequest acquires the leases to load some keys.
type acquireLoadRequest struct {
	requestHeader
	LeaseID uint64        `msgpack:"lease"` // unique within the sender's process
	Keys    []string      `msgpack:"keys"`
	Old     []uint64      `msgpack:"old"`    // the versions of entries to refresh; else empty
	MaxAge  time.Duration `msgpack:"maxAge"` // an older lease does not count, because its load may hang
	// Wait is set after the first response: the leader waits while other nodes load all of the keys.
	Wait     bool   `msgpack:"wait"`
	Released uint64 `msgpack:"released"` // of the first response
}

type acquireLoadResponse struct {
	ack
	Statuses []Verdict `msgpack:"status"`   // one for each key
	Version  uint64    `msgpack:"version"`  // of the group's last write
	Released uint64    `msgpack:"released"` // the number of loads that have ended on this leader
}

func (q *acquireLoadRequest) IsValid() bool {
	return areValidKeys(q.Keys...) && (len(q.Old) == 0 || len(q.Old) == len(q.Keys))
}

func (q *acquireLoadRequest) Matches(r *acquireLoadResponse) bool {
	return len(r.Statuses) == len(q.Keys)
}

// renewLoadRequest extends the leases of a load. It also restores them on a new leader.
type renewLoadRequest struct {
	requestHeader
	LeaseID uint64        `msgpack:"lease"`
	Keys    []string      `msgpack:"keys"`
	Since   uint64        `msgpack:"since"` // the Version of the response that granted the leases
	Age     time.Duration `msgpack:"age"`   // how long the sender has held them
}

func (q *renewLoadRequest) IsValid() bool     { return areValidKeys(q.Keys...) }
func (q *renewLoadRequest) Matches(*ack) bool { return true }

// releaseLoadRequest releases the leases of a load.
type releaseLoadRequest struct {
	requestHeader
	LeaseID  uint64    `msgpack:"lease"`
	Keys     []string  `msgpack:"keys"`
	Statuses []Verdict `msgpack:"status"` // for the nodes that wait; empty: they acquire the leases
}

func (q *releaseLoadRequest) IsValid() bool {
	return areValidKeys(q.Keys...) && (len(q.Statuses) == 0 || len(q.Statuses) == len(q.Keys))
}

func (q *releaseLoadRequest) Matches(*ack) bool { return true }

// acquireUpdateRequest releases the lease to update a key if the sender holds it, and waits for the next one.
type acquireUpdateRequest struct {
	requestHeader
	LeaseID uint64 `msgpack:"lease"`
	Key     string `msgpack:"key"`
}

type acquireUpdateResponse struct {
	ack
	Status Verdict `msgpack:"status"`
}

func (q *acquireUpdateRequest) IsValid() bool                       { return areValidKeys(q.Key) }
func (q *acquireUpdateRequest) Matches(*acquireUpdateResponse) bool { return true }
func (q *acquireUpdateRequest) Timeout() time.Duration              { return Patience }

// releaseUpdateRequest releases the lease to update a key.
type releaseUpdateRequest struct {
	requestHeader
	LeaseID uint64 `msgpack:"lease"`
	Key     string `msgpack:"key"`
}

func (q *releaseUpdateRequest) IsValid() bool     { return areValidKeys(q.Key) }
func (q *releaseUpdateRequest) Matches(*ack) bool { return true }
