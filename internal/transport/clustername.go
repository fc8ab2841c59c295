package transport

import (
	"bytes"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"

	"github.com/hashicorp/go-hclog"
)

const (
	// DefaultClusterName is the cluster name used if none is configured.
	DefaultClusterName = "default"
	// MaxClusterName is the maximum length of a cluster name in bytes.
	MaxClusterName = 64
	// maxTrackedAddrs bounds each of the tables that remember rejected or failing remote addresses.
	maxTrackedAddrs = 64
)

// CheckClusterName returns an error if name is not a valid cluster name. The empty name is valid and means
// the default.
func CheckClusterName(name string) error {
	if len(name) > MaxClusterName {
		return fmt.Errorf("cluster name %q is too long: %d bytes (max %d)", name, len(name), MaxClusterName)
	}
	if !isVisible(name) {
		return fmt.Errorf("cluster name %q must consist of printable ASCII characters without spaces", name)
	}
	return nil
}

// isVisible reports whether s consists of printable ASCII characters other than space.
func isVisible(s string) bool {
	return !strings.ContainsFunc(s, func(r rune) bool { return r <= ' ' || r > '~' })
}

// padClusterName returns name, zero-padded to MaxClusterName bytes.
func padClusterName(name string) []byte {
	field := make([]byte, MaxClusterName)
	copy(field, name)
	return field
}

// parseClusterName decodes a field written by padClusterName. It validates the name, because the name is
// later printed in logs, events and terminal output.
func parseClusterName(field []byte) (string, error) {
	name := string(bytes.TrimRight(field, "\x00"))
	if err := CheckClusterName(name); err != nil {
		return "", fmt.Errorf("%w: %w", ErrProtocol, err)
	}
	return name, nil
}

// clusterMismatches tracks remote nodes whose cluster name differs from the local one.
type clusterMismatches struct {
	localName string
	log       hclog.Logger

	mu     sync.Mutex        // guards the fields below
	warned map[string]bool   // the hosts already logged, keyed by "host clusterName"
	dialed map[string]string // remote cluster name, by dialed address
}

func newClusterMismatches(localName string, log hclog.Logger) *clusterMismatches {
	return &clusterMismatches{localName: localName, log: log,
		warned: make(map[string]bool), dialed: make(map[string]string)}
}

// warn logs that a node belongs to another cluster. Both sides keep retrying from new source ports, so it
// logs only once per host and cluster. f.mu must be held.
func (m *clusterMismatches) warn(node net.Addr, cluster string) {
	host := hostOf(node.String())
	if key := host + " " + cluster; !m.warned[key] && len(m.warned) < maxTrackedAddrs {
		m.warned[key] = true
		m.log.Warn("cluster name mismatch; check WithMembers and WithClusterName on both nodes",
			"event", "foreign_cluster", "address", host, "remote_cluster_name", cluster, "cluster_name", m.localName)
	}
}

// recordInbound records that a connection from a node of another cluster was rejected.
func (m *clusterMismatches) recordInbound(node net.Addr, cluster string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.warn(node, cluster)
}

// recordDial records the result of a handshake with the node dialed at addr. cluster is that node's cluster
// name if it differs from the local one, and empty otherwise.
func (m *clusterMismatches) recordDial(addr string, node net.Addr, cluster string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if cluster == "" {
		delete(m.dialed, addr)
		return
	}
	m.dialed[addr] = cluster
	m.warn(node, cluster)
}

// ForeignCluster returns a message about a remote node that rejected this node because their cluster names
// differ, or "" if there is none.
func (p *Port) ForeignCluster() string {
	f := p.clusterMismatches
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(f.dialed) == 0 {
		return ""
	}
	addr := slices.Min(slices.Collect(maps.Keys(f.dialed)))
	return fmt.Sprintf("%s belongs to cluster %q, not %q: check WithMembers and WithClusterName on both nodes",
		addr, f.dialed[addr], f.localName)
}
