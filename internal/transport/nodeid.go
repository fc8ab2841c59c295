package transport

import (
	"fmt"
	"regexp"
	"strings"
	"sync"

	"github.com/hashicorp/raft"
)

// A NodeID identifies one incarnation of a node. It consists of the node's name, which is the address that it
// advertised when the incarnation started, a slash, and the [Incarnation]:
//
//	10.0.0.1:6701/0123456789abcdef
//
// The name is empty for a node that does not listen. The empty NodeID means none. Only this file knows the syntax.
//
// A NodeID is text rather than a pair, because Raft, the wire formats and users all know a node by that text, and its
// order breaks ties between nodes. An ID therefore passes to and from them without an allocation. It also passes
// unchecked, so an ID from outside may be malformed; such an ID equals that of no node.
type NodeID string

// NewNodeID returns the ID of an incarnation of the node with the given name.
func NewNodeID(name string, incarnation Incarnation) NodeID {
	return NodeID(name + "/" + incarnation.String())
}

// Split is the inverse of [NewNodeID]. It does not validate the name; see [CheckAddress].
func (id NodeID) Split() (name string, incarnation Incarnation, err error) {
	text := string(id)
	slash := strings.LastIndexByte(text, '/')
	if slash < 0 {
		return "", 0, fmt.Errorf("transport: address %q has no incarnation: want host:port/incarnation", text)
	}
	incarnation, err = ParseIncarnation(text[slash+1:])
	if err != nil {
		return "", 0, fmt.Errorf("transport: address %q: %w", text, err)
	}
	return text[:slash], incarnation, nil
}

// parts is like Split, but does not spend time or memory on an error.
func (id NodeID) parts() (name string, incarnation Incarnation, ok bool) {
	slash := len(id) - hexDigits - 1
	if slash < 0 || id[slash] != '/' {
		return "", 0, false
	}
	n, ok := parseHex(string(id[slash+1:]))
	if !ok {
		return "", 0, false
	}
	return string(id[:slash]), Incarnation(n), true
}

// IsValid reports whether id is well formed.
func (id NodeID) IsValid() bool {
	_, _, ok := id.parts()
	return ok
}

// Name returns the node's name, or "" if id is malformed.
func (id NodeID) Name() string {
	name, _, _ := id.parts()
	return name
}

// Incarnation returns the node's incarnation, or 0 if id is malformed.
func (id NodeID) Incarnation() Incarnation {
	_, incarnation, _ := id.parts()
	return incarnation
}

// RaftID returns the node's ID in a Raft configuration.
func (id NodeID) RaftID() raft.ServerID { return raft.ServerID(id) }

// RaftAddress returns the node's address in a Raft configuration. It equals the node's ID there.
func (id NodeID) RaftAddress() raft.ServerAddress { return raft.ServerAddress(id) }

// Names returns the names of the nodes in ids. It skips malformed IDs.
func Names(ids []NodeID) (names []string) {
	for _, id := range ids {
		if name, _, ok := id.parts(); ok {
			names = append(names, name)
		}
	}
	return names
}

// NodeIDStrings converts ids to strings, for messages and the public API.
func NodeIDStrings(ids []NodeID) (texts []string) {
	for _, id := range ids {
		texts = append(texts, string(id))
	}
	return texts
}

// TrimIncarnation returns text up to its first slash. For a node ID, that is the node's name. Unlike [NodeID.Name],
// it accepts any text.
func TrimIncarnation(text string) string {
	name, _, _ := strings.Cut(text, "/")
	return name
}

// nodeIDPattern is compiled on first use. An initializer, even sync.OnceValue, would link package regexp into every
// program, although only the admin handler and the CLI need it.
var (
	nodeIDPattern        *regexp.Regexp
	compileNodeIDPattern sync.Once
)

// ReplaceNodeIDs replaces each node ID that occurs in text with replace(id).
func ReplaceNodeIDs(text string, replace func(id string) string) string {
	compileNodeIDPattern.Do(func() {
		nodeIDPattern = regexp.MustCompile(`(?:\[[\w:.%]+\]|[\w.-]+)(?::\d+)?/[0-9a-f]{16}\b`)
	})
	return nodeIDPattern.ReplaceAllStringFunc(text, replace)
}

// MaxAddress is the maximum length of a node address in bytes. It allows for a 253-character host name with a
// port, or an IPv6 address with a zone.
const MaxAddress = 300

// CheckAddress returns an error if addr is not a valid node address. An address becomes part of node IDs and
// of the process IDs of package placement, so it must not contain their separators, / and #.
func CheckAddress(addr string) error {
	hasValidLength := addr != "" && len(addr) <= MaxAddress
	if !hasValidLength || !isVisible(addr) || strings.ContainsAny(addr, "/#") {
		return fmt.Errorf("invalid instance address %.*q", MaxAddress, addr)
	}
	return nil
}
