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
	// warningInterval is the minimum time between warnings about one address.
	warningInterval = time.Minute
	// rejectionTTL is how long TLSRejections and VersionMismatch keep returning the latest rejection.
	rejectionTTL = time.Minute
)

// rejectionLog counts and logs the connections that either side rejected. A Port has one for TLS failures
// and one for protocol version mismatches.
type rejectionLog struct {
	warn func(address string, reason error)

	mu       sync.Mutex           // guards the fields below
	count    uint64               // total number of rejections
	warned   map[string]time.Time // time of the last warning, by address
	latest   error                // reason for the latest rejection
	latestAt time.Time            // when latest was recorded
}

func newTLSRejectionLog(t *TLS, log hclog.Logger) *rejectionLog {
	hint := "check " + t.optionNames() + " on both nodes"
	return &rejectionLog{warned: make(map[string]time.Time), warn: func(address string, reason error) {
		log.Warn("TLS handshake rejected", "event", "tls_rejected", "address", address, "reason", reason, "hint", hint)
	}}
}

func newVersionRejectionLog(log hclog.Logger) *rejectionLog {
	return &rejectionLog{warned: make(map[string]time.Time), warn: func(address string, reason error) {
		log.Warn("peer runs an incompatible imdgo release",
			"event", "protocol_mismatch", "address", address, "reason", reason)
	}}
}

// versionError describes a node that has no protocol version in common with this one.
func versionError(address string, lowest, highest uint8) error {
	return fmt.Errorf("%s supports protocol versions %d to %d, but this node supports %d to %d: run the same major "+
		"version of imdgo on all nodes", address, lowest, highest, lowestVersion, highestVersion)
}

// recordTLS reports whether err is a TLS rejection, and records it if so.
func (l *rejectionLog) recordTLS(address string, err error) bool {
	if isTLSRejection(err) {
		l.add(address, err)
	}
	return isTLSRejection(err)
}

// add counts a rejection and logs a warning, at most once per warningInterval and address.
func (l *rejectionLog) add(address string, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := time.Now()
	l.count++
	l.latest = err
	l.latestAt = now
	maps.DeleteFunc(l.warned, func(_ string, at time.Time) bool { return now.Sub(at) >= warningInterval })
	if _, ok := l.warned[address]; ok || len(l.warned) >= maxTrackedAddrs {
		return
	}
	l.warned[address] = now
	l.warn(address, err)
}

func isTLSRejection(err error) bool {
	return errors.As(err, new(untrustedError)) || errors.Is(err, errTLSMismatch) || isAlert(err)
}

// remoteAlert and localAlert are the net.OpError.Op values with which crypto/tls reports received and sent
// alerts.
const remoteAlert, localAlert = "remote error", "local error"

// isAlert reports whether err is a TLS alert from either side.
func isAlert(err error) bool {
	var alert *net.OpError
	return errors.As(err, &alert) && (alert.Op == remoteAlert || alert.Op == localAlert)
}

// TLSRejections returns the number of connections that either side rejected during TLS authentication, and the
// latest reason if it is recent.
func (p *Port) TLSRejections() (count uint64, latest error) { return p.tlsRejections.read() }

// VersionMismatch returns an error that describes a recently seen node with no protocol version in common with
// this one, or nil if there is none.
func (p *Port) VersionMismatch() error {
	_, latest := p.versionRejections.read()
	return latest
}

// read returns the number of rejections, and the latest reason if it is younger than rejectionTTL.
func (l *rejectionLog) read() (count uint64, latest error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if time.Since(l.latestAt) < rejectionTTL {
		latest = l.latest
	}
	return l.count, latest
}
