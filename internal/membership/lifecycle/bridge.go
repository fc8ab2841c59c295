package lifecycle

import (
	"time"

	"github.com/inelpandzic/imdgo/internal/transport"
)

// This file serves a driver that performs recovery itself, until the Machine takes that over.

// Inherit passes the outcome of a recovery to a new Machine: the incarnation that this node's last recovery
// started, and the recovering node that holds its promise. Either may be zero.
func (m *Machine) Inherit(recoveredAs transport.Incarnation, promisedTo ID, seedsDiffer bool) {
	m.recoveredAs = recoveredAs
	if m.state == Discovering && promisedTo != (ID{}) {
		m.state, m.promise = Promised, promise{to: promisedTo, seedsDiffer: seedsDiffer}
	}
}

// MarkSeed records that the node has found itself among the seeds.
func (m *Machine) MarkSeed() { m.inSeeds = true }

// AddContact records an address that the next incarnation polls in addition to its seeds.
func (m *Machine) AddContact(now time.Time, addr string) {
	m.now = now
	m.addContact(addr)
	m.now = time.Time{}
}
