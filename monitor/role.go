package monitor

import (
	"fmt"
	"slices"

	"github.com/inelpandzic/imdgo/internal/errs"
)

// Role is a node's role in its cluster.
type Role uint8

// The roles.
const (
	// RoleJoining is the role of a node that has not joined a cluster yet.
	RoleJoining Role = iota
	// RoleFollower is the role of a node that has a vote and does not lead.
	RoleFollower
	// RoleCandidate is the role of a node that asks the others for their votes.
	RoleCandidate
	// RoleLeader is the role of the node that orders all writes.
	RoleLeader
	// RoleNonVoter is the role of a node that receives all writes and has no vote: the cluster has
	// all of its voters, see WithMaxVoters, or the list of members has three names or more, and not
	// this node. A node that has just joined has this role until it has caught up.
	RoleNonVoter
	// RoleClosed is the role of a node after Close.
	RoleClosed
)

var roleNames = []string{RoleJoining: "joining", RoleFollower: "follower", RoleCandidate: "candidate",
	RoleLeader: "leader", RoleNonVoter: "non-voter", RoleClosed: "closed"}

// String returns the role as a word.
func (r Role) String() string { return roleNames[min(r, RoleClosed)] }

// MarshalText returns the role as a word, for example for JSON.
func (r Role) MarshalText() ([]byte, error) { return []byte(r.String()), nil }

// UnmarshalText reads a word that MarshalText has written.
func (r *Role) UnmarshalText(text []byte) error {
	i := slices.Index(roleNames, string(text))
	if i < 0 {
		return fmt.Errorf("%w: role %q: it must be one of %q", errs.ErrInvalid, text, roleNames)
	}
	*r = Role(i)
	return nil
}
