package wire

import (
	"errors"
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

// refused has the connections that TLS has refused, on this node or on the other one.
type refused struct {
	log     hclog.Logger
	warning string

	mu     sync.Mutex // guards the fields below
	count  uint64
	warned map[string]time.Time // by address
	latest error
	at     time.Time // of latest
}

func newRefused(t *TLS, log hclog.Logger) *refused {
	warning := "this node and another one refuse each other: check " + t.option() + " on both"
	return &refused{log: log, warning: warning, warned: make(map[string]time.Time)}
}

// record counts the connection with another node if TLS has refused the connection, and reports
// whether it has. It logs a warning, unless it has just logged one about the same address.
func (r *refused) record(address string, err error) bool {
	if !isRefusal(err) {
		return false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	now := time.Now()
	r.count++
	r.latest, r.at = err, now
	maps.DeleteFunc(r.warned, func(_ string, at time.Time) bool { return now.Sub(at) >= warningPause })
	if _, ok := r.warned[address]; ok || len(r.warned) >= maxForeign {
		return true
	}
	r.warned[address] = now
	r.log.Warn(r.warning, "event", "tls_refused", "address", address, "reason", err)
	return true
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
func (p *Port) Refused() (count uint64, latest error) {
	r := p.refused
	r.mu.Lock()
	defer r.mu.Unlock()
	if time.Since(r.at) < recentRefusal {
		latest = r.latest
	}
	return r.count, latest
}
