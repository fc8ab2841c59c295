package transport

import (
	"errors"
	"fmt"
	"maps"
	"net"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
)

const (
	// warningPause is the minimum time between two warnings about one address.
	warningPause = time.Minute
	// recentRefusal is the time for which a refused connection explains why this node is not ready.
	recentRefusal = time.Minute
)

// refused has the connections that this node or the other one has refused for one kind of reason.
type refused struct {
	warn func(address string, reason error)

	mu     sync.Mutex // guards the fields below
	count  uint64
	warned map[string]time.Time // by address
	latest error
	at     time.Time // of latest
}

func newRefused(t *TLS, log hclog.Logger) *refused {
	warning := "this node and another one refuse each other: check " + t.option() + " on both"
	return &refused{warned: make(map[string]time.Time), warn: func(address string, reason error) {
		log.Warn(warning, "event", "tls_rejected", "address", address, "reason", reason)
	}}
}

func newIncompatible(log hclog.Logger) *refused {
	return &refused{warned: make(map[string]time.Time), warn: func(address string, reason error) {
		log.Warn("this node and another one have releases of imdgo that cannot run in one cluster",
			"event", "protocol_mismatch", "address", address, "reason", reason)
	}}
}

// versionError describes a node that has no protocol version in common with this one.
func versionError(address string, lowest, highest uint8) error {
	return fmt.Errorf("%s speaks the protocol versions %d to %d, and this node %d to %d: give all nodes of a "+
		"cluster the same major version of imdgo", address, lowest, highest, lowestVersion, highestVersion)
}

// record counts the connection with another node if TLS has refused the connection, and reports
// whether it has.
func (r *refused) record(address string, err error) bool {
	if isRefusal(err) {
		r.add(address, err)
	}
	return isRefusal(err)
}

// add counts a connection. It logs a warning, unless it has just logged one about the same address.
func (r *refused) add(address string, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := time.Now()
	r.count++
	r.latest, r.at = err, now
	maps.DeleteFunc(r.warned, func(_ string, at time.Time) bool { return now.Sub(at) >= warningPause })
	if _, ok := r.warned[address]; ok || len(r.warned) >= maxForeign {
		return
	}
	r.warned[address] = now
	r.warn(address, err)
}

func isRefusal(err error) bool {
	return errors.As(err, new(untrusted)) || errors.Is(err, errOneSided) || isAlert(err)
}

// remoteAlert and localAlert are the operations with which crypto/tls returns the alerts of TLS, as
// errors of the network. The other node has sent a remote alert.
const remoteAlert, localAlert = "remote error", "local error"

// isAlert reports whether one of the two nodes has refused the other one with an alert of TLS.
func isAlert(err error) bool {
	var alert *net.OpError
	return errors.As(err, &alert) && (alert.Op == remoteAlert || alert.Op == localAlert)
}

// Refused returns the number of connections that TLS has refused, on this node or on the other one.
// latest is the newest reason, nil if it is not recent.
func (p *Port) Refused() (count uint64, latest error) { return p.refused.read() }

// Incompatible describes a node that has lately had no protocol version in common with this one,
// nil if there was none.
func (p *Port) Incompatible() error {
	_, latest := p.incompatible.read()
	return latest
}

func (r *refused) read() (count uint64, latest error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if time.Since(r.at) < recentRefusal {
		latest = r.latest
	}
	return r.count, latest
}
