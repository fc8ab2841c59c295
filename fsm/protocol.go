package fsm

import (
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
	"github.com/inelpandzic/imdgo/internal/store"
)

// ProtocolVersion returns the protocol version of the last applied log entry. It takes no lock.
func (m *Machine) ProtocolVersion() uint8 { return uint8(m.published.protocolVersion.Load()) }

// ProtocolVersionAndClock atomically returns the protocol version and the applied clock.
func (m *Machine) ProtocolVersionAndClock() (version uint8, clock int64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.state.protocolVersion, m.state.clock
}

// Downgrade downgrades the state to the given protocol version, if its version is higher. Use it only
// on a state from which a new cluster is bootstrapped; in a running cluster, only log entries
// change the version.
func (m *Machine) Downgrade(to uint8) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.setProtocolVersion(min(to, m.state.protocolVersion))
}

func (m *Machine) setProtocolVersion(to uint8) {
	if to != m.state.protocolVersion {
		m.state.setProtocolVersion(to)
		m.published.protocolVersion.Store(uint32(to))
	}
}

// surcharge returns the bytes that a protocol version adds to the [store.Cost] of each entry.
func surcharge(version uint8) int64 {
	if protocol.Newest == protocol.Trial && version == protocol.Trial {
		return 16
	}
	return 0
}

// overhead returns the bytes that the protocol version and the map's policy add to each [store.Cost].
func (s *mapState) overhead() int64 {
	return surcharge(s.state.protocolVersion) + policyCost(s.limits.policy)
}

// costOf returns the bytes that an entry of the map counts against the memory budget.
func (s *mapState) costOf(e *store.Entry) int64 { return e.Cost() + s.overhead() }

// lruCost is the additional memory of an entry under the LRU policy, in bytes. BenchmarkBytesPerEntry in
// package eviction measures 87 to 115 bytes for LRU, 99 on average. The default policy averages 5 bytes,
// which [store.Cost] already includes. Like that cost, lruCost must not change within a protocol version.
const lruCost = 96

// policyCost returns the bytes that a policy adds to the [store.Cost] of each entry.
func policyCost(p command.Policy) int64 {
	if p == command.LRU {
		return lruCost
	}
	return 0
}
