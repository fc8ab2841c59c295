package transport

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"sync"
	"time"
)

const (
	// minFailureDuration is how long handshakes must keep failing before they are reported. A process that
	// is just starting may be too slow to complete its first handshakes.
	minFailureDuration = 3 * time.Second
	// failureTTL is how long a failed handshake is remembered.
	failureTTL = 15 * time.Second
)

// handshakeFailures tracks addresses that accept connections but fail the handshake. Only outbound
// handshakes count, so an unknown client cannot trigger an alert.
type handshakeFailures struct {
	mu     sync.Mutex // guards byAddr
	byAddr map[string]handshakeFailure
}

// handshakeFailure describes a series of failed handshakes with one address.
type handshakeFailure struct {
	text        string    // cause and remedy of the latest failure; follows the address in a sentence
	first, last time.Time // times of the first and the latest failure
}

// recordHandshake records the result of an outbound handshake. A nil err clears the failures recorded for
// addr. The caller also passes nil if it could not connect at all, because then no process is listening
// there.
func (p *Port) recordHandshake(addr string, err error) {
	var rejected *RejectedError
	var text string
	switch {
	case errors.Is(err, context.Canceled):
		return // a canceled dial says nothing about the remote node
	case os.IsTimeout(err):
		text = "accepts connections but does not respond: its process is probably hung or paused; resume it, " +
			"or restart it if the cluster has a leader"
	case isTLSRejection(err):
		text = fmt.Sprintf("failed the TLS handshake: %v; check %s on both nodes", err, p.cfg.TLS.optionNames())
	case errors.Is(err, ErrProtocol):
		text = "is not an imdgo node: give each program its own address, and check WithMembers"
	case errors.As(err, &rejected) && rejected.Reason == WrongVersion:
		text = "has no protocol version in common with this node: run the same major version of imdgo everywhere"
	case errors.As(err, &rejected) && rejected.Reason == WrongClusterName:
		text = fmt.Sprintf("belongs to cluster %q, not %q: give each cluster its own addresses, "+
			"or correct WithMembers or WithClusterName", rejected.cluster, p.clusterMismatches.localName)
	}
	f := &p.failures
	now := time.Now()
	f.mu.Lock()
	defer f.mu.Unlock()
	maps.DeleteFunc(f.byAddr, func(a string, old handshakeFailure) bool {
		return (a == addr && text == "") || now.Sub(old.last) > failureTTL
	})
	if old, known := f.byAddr[addr]; known {
		f.byAddr[addr] = handshakeFailure{text, old.first, now}
	} else if text != "" && len(f.byAddr) < maxTrackedAddrs {
		f.byAddr[addr] = handshakeFailure{text, now, now}
	}
}

// HandshakeFailures returns a message with the cause and a remedy for each address that accepts connections
// but keeps failing the handshake.
func (p *Port) HandshakeFailures() map[string]string {
	p.failures.mu.Lock()
	defer p.failures.mu.Unlock()
	texts := make(map[string]string)
	for addr, f := range p.failures.byAddr {
		if f.last.Sub(f.first) >= minFailureDuration && time.Since(f.last) < failureTTL {
			texts[addr] = addr + " " + f.text
		}
	}
	return texts
}
