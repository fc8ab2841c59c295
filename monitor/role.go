package monitor

import (
	"slices"

	"github.com/inelpandzic/imdgo/internal/errs"
)

// Role is a node's role in its cluster.
type Role uint8

const (
	// RoleJoining means that the node has not joined a cluster yet, or is rejoining one.
	RoleJoining Role = iota
	// RoleFollower is a voter that replicates the leader's log.
	RoleFollower
	// RoleCandidate is a voter that campaigns to become the leader.
	RoleCandidate
	// RoleLeader is the voter that orders all writes.
	RoleLeader
	// RoleNonVoter is a member that replicates the leader's log but does not vote. A new member is a
	// non-voter until it has caught up. It remains one while the cluster has enough voters (see
	// WithMaxVoters), or if it is not eligible to vote (see docs/configuration.md).
	RoleNonVoter
	// RoleClosed means that the cache is closed or in client mode, or its node has stopped after a failure.
	RoleClosed
)

var roleNames = []string{RoleJoining: "joining", RoleFollower: "follower", RoleCandidate: "candidate",
	RoleLeader: "leader", RoleNonVoter: "non-voter", RoleClosed: "closed"}

// String returns the role's name, for example "leader" or "non-voter".
func (r Role) String() string { return roleNames[min(r, RoleClosed)] }

// MarshalText implements [encoding.TextMarshaler]. It returns the same name as [Role.String].
func (r Role) MarshalText() ([]byte, error) { return []byte(r.String()), nil }

// UnmarshalText implements [encoding.TextUnmarshaler]. It returns an error that matches
// imdgo.ErrInvalid if text is not the name of a role.
func (r *Role) UnmarshalText(text []byte) error {
	i := slices.Index(roleNames, string(text))
	if i < 0 {
		return errs.Invalidf("role %q: must be one of %q", text, roleNames)
	}
	*r = Role(i)
	return nil
}
