package raftrpc

import (
	"encoding/binary"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/encoding/codec"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
)

// Wire format of Raft's messages. Integers are fixed-size and big-endian. Messages do not name their
// sender, which is the peer of the connection.
//
//	request     cluster term, followed by one of:
//	  append    previous-index previous-term commit count entry*
//	  heartbeat nothing
//	  vote      last-index last-term transfer
//	  pre-vote  last-index last-term
//	  campaign  nothing
//	  snapshot  last-index last-term configuration-index configuration
//	entry       type term appended extensions-length data-length extensions data
//	reply       flags term last-log
//
// Entry indexes are implicit: they count up from previous-index.

const (
	appendHeaderSize = 5*8 + 2
	entryHeaderSize  = 1 + 2*8 + 2 + 4
	replySize        = 1 + 2*8
)

// Reply flags.
const (
	flagSuccess = 1 << iota // the request succeeded, or the vote was granted
	flagNoRetryBackoff
)

// request is the body of any Raft request other than an AppendEntries request with a log position.
type request struct {
	cluster   transport.ClusterID
	term      uint64
	fields    [3]uint64 // the integers that follow the term, depending on the kind
	numFields int       // number of elements of fields in use
	payload   []byte    // the encoded configuration of a snapshot; otherwise nil
}

// AppendTo implements rpc.Body.
func (q *request) AppendTo(b []byte) []byte {
	b = appendUint64s(b, uint64(q.cluster), q.term)
	return append(appendUint64s(b, q.fields[:q.numFields]...), q.payload...)
}

func appendUint64s(b []byte, values ...uint64) []byte {
	for _, n := range values {
		b = binary.BigEndian.AppendUint64(b, n)
	}
	return b
}

// appendRequest is the body of an AppendEntries request other than a heartbeat.
type appendRequest struct {
	cluster transport.ClusterID
	*raft.AppendEntriesRequest
}

var _ rpc.SharedBody = appendRequest{}

// AppendTo implements rpc.Body.
func (q appendRequest) AppendTo(b []byte) []byte {
	b = q.appendHeader(b)
	for _, e := range q.Entries {
		b = append(appendEntryHeader(b, e), e.Data...)
	}
	return b
}

// Size implements rpc.SharedBody.
func (q appendRequest) Size() int {
	size := appendHeaderSize
	for _, e := range q.Entries {
		size += entryHeaderSize + len(e.Extensions) + len(e.Data)
	}
	return size
}

// Parts implements rpc.SharedBody. The requests to all followers share the data of the entries.
func (q appendRequest) Parts() [][]byte {
	headers := q.appendHeader(make([]byte, 0, appendHeaderSize+len(q.Entries)*entryHeaderSize))
	parts := append(make([][]byte, 0, 1+2*len(q.Entries)), headers)
	for _, e := range q.Entries {
		start := len(headers)
		headers = appendEntryHeader(headers, e)
		parts = append(parts, headers[start:], e.Data)
	}
	return parts
}

// appendHeader appends the fields that precede the entries.
func (q appendRequest) appendHeader(b []byte) []byte {
	b = appendUint64s(b, uint64(q.cluster), q.Term, q.PrevLogEntry, q.PrevLogTerm, q.LeaderCommitIndex)
	return binary.BigEndian.AppendUint16(b, uint16(len(q.Entries)))
}

// appendEntryHeader appends the fields that precede an entry's data.
func appendEntryHeader(b []byte, e *raft.Log) []byte {
	b = append(b, byte(e.Type))
	b = appendUint64s(b, e.Term, uint64(unixNanos(e.AppendedAt)))
	b = binary.BigEndian.AppendUint16(b, uint16(len(e.Extensions)))
	b = binary.BigEndian.AppendUint32(b, uint32(len(e.Data)))
	return append(b, e.Extensions...)
}

// unixNanos returns t in Unix nanoseconds, or 0 for the zero time.
func unixNanos(t time.Time) int64 {
	if t.IsZero() {
		return 0
	}
	return t.UnixNano()
}

// decode returns the sender's cluster and the decoded Raft request. snapshotSize is used only for
// rpc.KindSnapshot. The entries of an AppendEntries request alias b.
func decode(kind rpc.Kind, sender raft.RPCHeader, b []byte,
	snapshotSize int64) (cluster transport.ClusterID, message any, err error) {
	d := &codec.Reader{Rest: b}
	cluster = transport.ClusterID(d.Uint64("cluster"))
	term := d.Uint64("term")
	switch kind {
	case rpc.KindAppend:
		message = decodeAppend(d, sender, term)
	case rpc.KindHeartbeat:
		message = &raft.AppendEntriesRequest{RPCHeader: sender, Term: term}
	case rpc.KindVote:
		message = &raft.RequestVoteRequest{
			RPCHeader:          sender,
			Term:               term,
			LastLogIndex:       d.Uint64("last index"),
			LastLogTerm:        d.Uint64("last term"),
			LeadershipTransfer: d.Uint64("transfer") != 0,
		}
	case rpc.KindPreVote:
		message = &raft.RequestPreVoteRequest{
			RPCHeader:    sender,
			Term:         term,
			LastLogIndex: d.Uint64("last index"),
			LastLogTerm:  d.Uint64("last term"),
		}
	case rpc.KindCampaign:
		message = &campaignRequest{raft.TimeoutNowRequest{RPCHeader: sender}, term}
	case rpc.KindSnapshot:
		message = &raft.InstallSnapshotRequest{
			RPCHeader:          sender,
			SnapshotVersion:    1, // pinned, like ProtocolVersion
			Term:               term,
			LastLogIndex:       d.Uint64("last index"),
			LastLogTerm:        d.Uint64("last term"),
			ConfigurationIndex: d.Uint64("configuration index"),
			Configuration:      d.Take("configuration", len(d.Rest)),
			Size:               snapshotSize,
		}
	default:
		d.Fail("kind")
	}
	if err := d.End(); err != nil {
		return 0, nil, fmt.Errorf("decoding message of kind %d (%d bytes): %w", kind, len(b), err)
	}
	return cluster, message, nil
}

// campaignRequest is a TimeoutNow request that is valid only in one term.
type campaignRequest struct {
	raft.TimeoutNowRequest
	term uint64
}

func decodeAppend(d *codec.Reader, sender raft.RPCHeader, term uint64) *raft.AppendEntriesRequest {
	q := &raft.AppendEntriesRequest{
		RPCHeader:         sender,
		Term:              term,
		PrevLogEntry:      d.Uint64("previous index"),
		PrevLogTerm:       d.Uint64("previous term"),
		LeaderCommitIndex: d.Uint64("commit index"),
	}
	n := int(d.Uint16("number of entries"))
	if n > maxEntries || n*entryHeaderSize > len(d.Rest) {
		d.Fail("number of entries")
	}
	if n == 0 || d.Err != nil {
		return q
	}
	logs := make([]raft.Log, n)
	q.Entries = make([]*raft.Log, n)
	for i := range logs {
		e := &logs[i]
		q.Entries[i] = e
		e.Index = q.PrevLogEntry + 1 + uint64(i)
		e.Type = raft.LogType(d.Byte("type"))
		e.Term = d.Uint64("term")
		if at := int64(d.Uint64("time")); at != 0 {
			e.AppendedAt = time.Unix(0, at)
		}
		extensions := int(d.Uint16("extensions"))
		data := int(d.Uint32("data"))
		if extensions > 0 {
			e.Extensions = d.Take("extensions", extensions)
		}
		if data != 0 { // Take rejects a length that is negative as a 32-bit int
			e.Data = d.Take("data", data)
		}
	}
	return q
}

// reply is the wire form of all of Raft's response types.
type reply struct {
	success, noRetryBackoff bool
	term, lastLog           uint64
}

func replyFrom(response any) (p reply) {
	switch r := response.(type) {
	case *raft.AppendEntriesResponse:
		p = reply{r.Success, r.NoRetryBackoff, r.Term, r.LastLog}
	case *raft.RequestVoteResponse:
		p = reply{success: r.Granted, term: r.Term}
	case *raft.RequestPreVoteResponse:
		p = reply{success: r.Granted, term: r.Term}
	case *raft.InstallSnapshotResponse:
		p = reply{success: r.Success, term: r.Term}
	}
	return p
}

func (p reply) encode() []byte {
	var flags byte
	if p.success {
		flags |= flagSuccess
	}
	if p.noRetryBackoff {
		flags |= flagNoRetryBackoff
	}
	return appendUint64s(append(make([]byte, 0, replySize), flags), p.term, p.lastLog)
}

// decodeReply decodes and validates a reply. term is this node's current term.
func decodeReply(b []byte, term uint64) (reply, error) {
	if len(b) != replySize || b[0] > flagSuccess|flagNoRetryBackoff {
		return reply{}, fmt.Errorf("%w: invalid reply of %d bytes", codec.ErrMalformed, len(b))
	}
	r := reply{b[0]&flagSuccess != 0, b[0]&flagNoRetryBackoff != 0,
		binary.BigEndian.Uint64(b[1:]), binary.BigEndian.Uint64(b[9:])}
	if err := validateTerm(r.term, term); err != nil {
		return reply{}, err
	}
	return r, nil
}

func (p reply) toAppendResponse(r *raft.AppendEntriesResponse) {
	*r = raft.AppendEntriesResponse{
		Term: p.term, LastLog: p.lastLog, Success: p.success, NoRetryBackoff: p.noRetryBackoff,
	}
}
