package transport

import "time"

// A ClusterID identifies a cluster, so that a node with misconfigured seeds cannot become a member of two
// clusters. Zero means that the node has no cluster yet.
type ClusterID uint64

const (
	// randomBits is the number of random low bits in a ClusterID. The bits above them hold the bootstrap
	// time in Unix seconds.
	randomBits = 30
	// maxSuccessorStep is the maximum difference between a cluster's ID and its successor's.
	maxSuccessorStep = 1 << 16
	// provisionalBit is set in the ID of a cluster that was bootstrapped by a node without seeds.
	provisionalBit = 1 << 63
)

// NewClusterID returns a non-zero ID for a cluster that is bootstrapped now. Older clusters have smaller
// IDs.
func NewClusterID() ClusterID {
	timeBits := uint64(time.Now().Unix()) << randomBits
	return ClusterID(max(1, (timeBits|randomNonZero()&(1<<randomBits-1))&^provisionalBit))
}

// Successor returns the ID for a cluster that is recovered from the data of cluster c. The ID is only
// slightly greater than c, so the recovered cluster keeps c's position in the order of cluster IDs.
func (c ClusterID) Successor() ClusterID { return c + 1 + ClusterID(randomNonZero()%maxSuccessorStep) }

// Succeeds reports whether c may result from earlier by up to 16 calls of [ClusterID.Successor]. For an ID from
// [NewClusterID], that is unlikely within the same second, and negligible later.
func (c ClusterID) Succeeds(earlier ClusterID) bool {
	return c > earlier && c-earlier <= 16*maxSuccessorStep
}

// Provisional returns c, marked so that it is greater than all unmarked IDs. When two clusters merge, the one
// with the smaller ID survives. A node without seeds uses a provisional ID because it bootstraps without
// consulting any other node, so its cluster must not displace one that several nodes have agreed on.
func (c ClusterID) Provisional() ClusterID { return c | provisionalBit }

// IsProvisional reports whether the cluster was bootstrapped by a node without seeds.
func (c ClusterID) IsProvisional() bool { return c&provisionalBit != 0 }

// String returns the ID as 16 hexadecimal digits.
func (c ClusterID) String() string { return formatHex(uint64(c)) }
