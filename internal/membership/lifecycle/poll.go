package lifecycle

import (
	"time"

	"github.com/inelpandzic/imdgo/internal/transport"
)

// Outcome is what a poll found at an address.
type Outcome uint8

// The outcomes.
const (
	Silent     Outcome = iota // nothing is known: the process may run behind a network partition
	Responded                 // a node of this deployment
	Refused                   // no process listens
	Restarting                // a node that rejects requests, as it does between two incarnations
	Taken                     // a node with another name, where a member was expected
	Foreign                   // a node of another deployment
)

// A Response is the result of polling one address. Peer is set if the node Responded, and its incarnation may be
// if it is Foreign.
type Response struct {
	Addr    string
	Outcome Outcome
	Peer
}

// VoterHealth is a voter's row in the health table.
type VoterHealth struct {
	ID      transport.NodeID
	Aliases []string      // the last that it has reported; they may be stale
	Silence time.Duration // 0 if it responds
	// HasRefused is set if its address has refused a connection since it last responded. The address of a pod that is
	// being deleted does so only briefly, and then falls silent.
	HasRefused bool
}

func names(ids []transport.NodeID) []string {
	all := make([]string, len(ids))
	for i, id := range ids {
		all[i] = id.Name()
	}
	return all
}

func idsOf(peers []Peer) []transport.NodeID {
	ids := make([]transport.NodeID, len(peers))
	for i, p := range peers {
		ids[i] = p.ID
	}
	return ids
}

func (p *Polled) at(addr string) Response {
	for i := range p.Responses {
		if p.Responses[i].Addr == addr {
			return p.Responses[i]
		}
	}
	return Response{}
}
