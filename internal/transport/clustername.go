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
	// DefaultClusterName is the name of a cluster to which the user has given none.
	DefaultClusterName = "default"
	// MaxClusterName is the maximum length of a cluster's name.
	MaxClusterName = 64
	// maxForeign is the maximum number of warnings about foreign nodes.
	maxForeign = 64
)

// CheckClusterName returns an error if a cluster cannot have this name. An empty name stands for
// the default.
func CheckClusterName(name string) error {
	if len(name) > MaxClusterName {
		return fmt.Errorf("cluster name %q: it has %d characters, and the maximum is %d", name, len(name),
			MaxClusterName)
	}
	if !isVisible(name) {
		return fmt.Errorf("cluster name %q: it must have visible ASCII characters, and no spaces", name)
	}
	return nil
}

// isVisible reports whether a text has only visible ASCII characters, and no spaces.
func isVisible(s string) bool {
	return !strings.ContainsFunc(s, func(r rune) bool { return r <= ' ' || r > '~' })
}

// padName returns a field with a name, filled up with zeros.
func padName(name string) []byte {
	field := make([]byte, MaxClusterName)
	copy(field, name)
	return field
}

// readName returns the name in a field of padName. The name ends up in logs, in events and on
// terminals, so it must be one that a cluster can have.
func readName(field []byte) (string, error) {
	name := string(bytes.TrimRight(field, "\x00"))
	if err := CheckClusterName(name); err != nil {
		return "", fmt.Errorf("%w: %w", ErrProtocol, err)
	}
	return name, nil
}

// foreign has the nodes whose cluster has another name than this node's.
type foreign struct {
	own string
	log hclog.Logger

	mu     sync.Mutex        // guards the fields below
	warned map[string]bool   // by host and cluster
	dialed map[string]string // the clusters of nodes that this node has dialed, by address
}

func newForeign(own string, log hclog.Logger) *foreign {
	return &foreign{own: own, log: log, warned: make(map[string]bool), dialed: make(map[string]string)}
}

// warn logs that a node belongs to another cluster. Both nodes try again and again, from other
// ports. Only the first time is logged. The caller holds mu.
func (f *foreign) warn(node net.Addr, cluster string) {
	host := hostOf(node.String())
	if key := host + " " + cluster; !f.warned[key] && len(f.warned) < maxForeign {
		f.warned[key] = true
		f.log.Warn("this node and a node of another cluster refuse each other: check WithMembers and "+
			"WithClusterName on both", "event", "foreign_cluster",
			"address", host, "remote_cluster_name", cluster, "cluster_name", f.own)
	}
}

// rejected records that this node has rejected a node of another cluster.
func (f *foreign) rejected(node net.Addr, cluster string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.warn(node, cluster)
}

// answered records the answer of the node at addr. cluster is empty unless that node rejects this
// one because of the name.
func (f *foreign) answered(addr string, node net.Addr, cluster string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if cluster == "" {
		delete(f.dialed, addr)
		return
	}
	f.dialed[addr] = cluster
	f.warn(node, cluster)
}

// Foreign names a node that rejects this one because its cluster has another name. It returns "" if
// there is none.
func (p *Port) Foreign() string {
	f := p.foreign
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(f.dialed) == 0 {
		return ""
	}
	addr := slices.Min(slices.Collect(maps.Keys(f.dialed)))
	return fmt.Sprintf("%s belongs to the cluster %q, and this node to %q: check WithMembers and "+
		"WithClusterName on both", addr, f.dialed[addr], f.own)
}
