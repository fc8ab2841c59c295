// Package relay takes the removals of a client, which is not a member, to a member that commits them.
//
// A connection carries one request and its response. Each is a four-byte length, big endian, followed by MessagePack.
// A client therefore has no goroutine or socket between calls, and a member has nothing to clean up after one. The
// price is a handshake per call. A call that exceeds the limits of a [Request] is split, and is not atomic.
//
// A client dials only its seeds, so it fails while all of them are down, even if other members keep the cluster
// running. It asks DNS again only after it has tried every address. A member responds with an error if it has no
// leader, or closes or loses its leader while it waits for the others. The client then tries the next address.
//
// A client's seeds are not compared with the members', because it may dial a port forward. Only the secret or the
// certificates, and the cluster name, keep it from the wrong cluster.
//
// docs/design/freshness.md tells how a member commits the removals.
package relay

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/encoding/value"
	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/transport"
)

const (
	// maxItems is the maximum number of keys or tags in a request.
	maxItems = 1024
	// maxKeyBytes limits the total size of a request's keys, unless there is only one. The smallest memory budget
	// accepts an operation of that size.
	maxKeyBytes = 16 << 10
	// maxMessageSize is in bytes, and has room for the longest key.
	maxMessageSize = 2 * command.MaxKey
)

// A Request removes keys of a map, all its entries, or the entries of all maps that have certain tags. An empty one
// only checks that the member accepts the client, and has a quorum.
type Request struct {
	Map  string          `msgpack:"map"`
	Type command.MapType `msgpack:"type"` // the map's type in the metadata group; 0 if the request names no map
	Keys []Key           `msgpack:"keys"`
	All  bool            `msgpack:"all"`
	Tags []uint64        `msgpack:"tags"`
}

// A Key is an encoded key.
type Key struct {
	Encoded string `msgpack:"key"`
	Route   uint64 `msgpack:"route"` // the hash that selects the key's partition
}

// IsEmpty reports whether r removes nothing.
func (r Request) IsEmpty() bool { return len(r.Keys) == 0 && !r.All && len(r.Tags) == 0 }

// check returns an error unless r makes a valid operation. The leader would reject a malformed one together with the
// member's own writes in the same batch.
func (r Request) check() error {
	isTooLong := func(k Key) bool { return len(k.Encoded) > command.MaxKey }
	needsMap := r.Map != "" || len(r.Keys) > 0 || r.All
	switch {
	case len(r.Keys)+len(r.Tags) > maxItems || slices.ContainsFunc(r.Keys, isTooLong):
		return fmt.Errorf("%w: request exceeds the limits for keys and tags", errs.ErrTooLarge)
	case len(r.Map) > command.MaxName || command.IsInternal(r.Map):
		return errs.Invalidf("map name %.32q", r.Map)
	case r.Type == 0 && needsMap, r.Type != 0 && len(r.Tags) > 0:
		return errs.Invalidf("request must have either a map with its type, or tags")
	}
	return nil
}

// split returns as much of r as one request can hold, and the rest.
func (r Request) split() (first, rest Request) {
	keys := 0
	for size := 0; keys < min(len(r.Keys), maxItems); keys++ {
		size += len(r.Keys[keys].Encoded)
		if keys > 0 && size > maxKeyBytes {
			break
		}
	}
	tags := min(len(r.Tags), maxItems)
	first = Request{Map: r.Map, Type: r.Type, Keys: r.Keys[:keys], All: r.All, Tags: r.Tags[:tags]}
	rest = Request{Map: r.Map, Type: r.Type, Keys: r.Keys[keys:], Tags: r.Tags[tags:]}
	return first, rest
}

// A response is the result of a request. One that reports a failure serves as its error.
type response struct {
	Code uint8  `msgpack:"code"` // an index of results
	Text string `msgpack:"text"`
}

// results holds the error of each code. The first also stands for all others, so that an empty response is no success.
// The indexes are part of the wire protocol.
var results = []error{errs.ErrUnknownOutcome, nil, errs.ErrNoLeader, errs.ErrMapMismatch, errs.ErrTooLarge,
	errs.ErrInvalid}

func (r response) Error() string { return transport.Sanitize(r.Text) }

func (r response) Unwrap() error {
	if int(r.Code) >= len(results) {
		return results[0]
	}
	return results[r.Code]
}

func codeOf(result error) uint8 {
	i := slices.IndexFunc(results, func(target error) bool { return errors.Is(result, target) })
	return uint8(max(i, 0))
}

func writeResponse(w io.Writer, result error) error {
	r := response{Code: codeOf(result)}
	if result != nil {
		r.Text = transport.Sanitize(result.Error())
	}
	return writeMessage(w, r)
}

// readResponse returns the member's error, or the reason why there is no response.
func readResponse(from io.Reader) error {
	r, err := readMessage[response](from)
	if err != nil {
		return fmt.Errorf("reading the response: %w", err)
	}
	if r.Unwrap() != nil {
		return r
	}
	return nil
}

func writeMessage[M any](w io.Writer, message M) error {
	body, err := value.Marshal(&message)
	if err != nil {
		return err
	}
	header := binary.BigEndian.AppendUint32(nil, uint32(len(body)))
	_, err = w.Write(append(header, body...))
	return err
}

func readMessage[M any](from io.Reader) (message M, err error) {
	var header [4]byte
	if _, err := io.ReadFull(from, header[:]); err != nil {
		return message, err
	}
	size := binary.BigEndian.Uint32(header[:])
	if size > maxMessageSize {
		return message, fmt.Errorf("message is %d bytes (max %d)", size, maxMessageSize)
	}
	body := make([]byte, size)
	if _, err := io.ReadFull(from, body); err != nil {
		return message, err
	}
	err = value.Unmarshal(body, maxMessageSize, &message)
	return message, err
}
