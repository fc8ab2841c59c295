package membership

import (
	"errors"
	"fmt"
	"reflect"

	"github.com/inelpandzic/imdgo/internal/membership/budget"
	"github.com/inelpandzic/imdgo/internal/membership/operator"
	"github.com/inelpandzic/imdgo/internal/raft/group"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
)

// access specifies who may send a request.
type access bool

const (
	// anyNode allows any sender: nodes that are searching for a cluster or belong to another one, and
	// members whose addition has not reached this node's log yet.
	anyNode     access = false
	membersOnly access = true
)

// handlers holds the handler of each method, by its number.
var handlers = indexHandlers(
	route(methodStatus, anyNode, server.status),
	route(methodPromise, anyNode, server.promise),
	route(methodReleasePromise, anyNode, server.releasePromise),
	route(methodJoin, anyNode, server.join),
	route(methodPromote, anyNode, server.promote),
	route(methodDemote, anyNode, server.demote),
	route(methodLeave, anyNode, server.leave),
	route(methodCheckRole, membersOnly, server.checkRole),
	route(methodRecover, anyNode, server.recovery),
	route(methodLeaderProbe, anyNode, server.leaderProbe),
	route(methodReadIndex, anyNode, server.readIndex),
	route(methodTimestamp, anyNode, server.timestamp), // appends a timestamp only for members
	route(methodSnapshot, membersOnly, server.snapshot),
	route(methodReportReads, membersOnly, server.reportReads),
	route(methodUpgrade, membersOnly, server.upgrade),
	route(methodTransfer, membersOnly, server.transfer),
	route(methodRemove, membersOnly, server.remove),
	route(methodDrain, membersOnly, server.drain),
	route(methodDrainLock, membersOnly, server.drainLock),
)

// handler serves one method.
type handler struct {
	number uint8 // the method number
	access access
	// serve is a func(server, *Request, *Response) error that fills in the response, except for its header. If it
	// returns an error, the request is not granted.
	serve reflect.Value
}

// decode returns the request in a payload, and an empty response.
func (h *handler) decode(payload []byte) (request, response, error) {
	t := h.serve.Type()
	q, r := reflect.New(t.In(1).Elem()).Interface().(request), reflect.New(t.In(2).Elem()).Interface().(response)
	return q, r, rpc.Decode(payload, maxMessageSize, q)
}

// requestPtr and responsePtr let generic code use the methods of *T.
type (
	requestPtr[T any] interface {
		*T
		request
	}
	responsePtr[T any] interface {
		*T
		response
	}
)

// route returns a handler that serves method by calling serve. It calls through reflection, because a generic
// closure for each method would add to every program's size.
func route[Req, Resp any, Q requestPtr[Req], R responsePtr[Resp]](method rpc.Method[Req, Resp], a access,
	serve func(server, Q, R) error) *handler {
	return &handler{uint8(method), a, reflect.ValueOf(serve)}
}

func indexHandlers(all ...*handler) map[uint8]*handler {
	byNumber := make(map[uint8]*handler, len(all))
	for _, h := range all {
		byNumber[h.number] = h
	}
	return byNumber
}

// Serve responds to a membership request. It implements [rpc.Handler].
func (m *Member) Serve(in *rpc.Incoming, mayWait bool) bool {
	if !mayWait {
		return false
	}
	number, payload := rpc.SplitMethod(in.Body)
	if number == uint8(methodLeave) {
		m.cfg.Process.pendingLeaves.Add(1)
		defer m.cfg.Process.pendingLeaves.Add(-1)
	}
	if body, err := m.serve(in.Sender, number, payload); err != nil {
		in.Reject(rpc.Failed, err)
	} else {
		in.Respond(body, true)
	}
	return true
}

func (m *Member) serve(from rpc.Sender, number uint8, payload []byte) ([]byte, error) {
	h := handlers[number]
	if h == nil {
		return nil, rpc.UnknownMethod(number)
	}
	q, r, err := h.decode(payload)
	if err != nil {
		return nil, err
	}
	q.header().Name, q.header().Incarnation = from.Addr, from.Incarnation
	g := m.detector.Replica(q.group())
	if g == nil {
		return nil, fmt.Errorf("%s has no group %d", m.metadata.Name, q.group())
	}
	m.handle(g, number, q, r)
	return rpc.EncodeResponse(r)
}

// handle serves a request about the group g, and fills in the empty response r.
func (m *Member) handle(g *group.Replica, number uint8, q request, r response) {
	h, sender, outcome := handlers[number], q.header(), r.responseHeader()
	if !m.sameDeployment(sender) {
		m.peers.observeForeignNode(sender)
		outcome.Header = Header{
			Name:        m.metadata.Name,
			Incarnation: m.metadata.Incarnation,
			Seeds:       m.seedNames(),
			NoSeeds:     !m.cfg.HasSeeds,
		}
		outcome.Reason = "node belongs to an unrelated cluster"
		return
	}
	m.peers.compareSettings(sender)
	err := errNotMember
	if h.access == anyNode || m.IsMember(sender.serverID()) {
		args := []reflect.Value{reflect.ValueOf(server{m, g}), reflect.ValueOf(q), reflect.ValueOf(r)}
		err, _ = h.serve.Call(args)[0].Interface().(error)
	}
	*outcome = ResponseHeader{
		Header:         m.header(),
		Granted:        err == nil,
		HighestVersion: max(m.metadata.State().HighestVersion(), m.cfg.Process.highestVersion.Load()),
		SplitBrain:     m.cfg.Process.SplitBrain.All(),
		MovedMembers:   m.movedMembers(),
	}
	if err != nil {
		outcome.Reason = err.Error()
		outcome.Permanent = errors.As(err, new(budget.TooSmallError)) || errors.As(err, new(operator.Rejection)) ||
			errors.Is(err, errCannotDial)
	}
}

// movedMembers maps the name of each member that changed its address to its current address.
func (n *local) movedMembers() (addrs map[string]string) {
	for _, s := range n.metadata.Servers() {
		if name, _, err := transport.SplitAddress(s.Address); err == nil && n.cfg.Pool.DialAddr(name) != name {
			if addrs == nil {
				addrs = make(map[string]string)
			}
			addrs[name] = n.cfg.Pool.DialAddr(name)
		}
	}
	return addrs
}
