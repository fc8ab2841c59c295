package command

import (
	"encoding/binary"
	"fmt"

	"github.com/inelpandzic/imdgo/internal/encoding/codec"
)

// A Claim is the content of a CheckIn.
type Claim struct {
	Process
	// Cluster is the ID of the cluster that the process is a member of.
	Cluster uint64
	// Through is the cluster time before which all invalidations of the process have been committed.
	Through int64
	// Final means that the process checks out: it has no pending invalidation, and will make no more.
	Final bool
}

// AppendCheckIn appends a CheckIn.
func AppendCheckIn(dst []byte, timeout uint64, c Claim) []byte {
	dst = append(dst, byte(CheckIn))
	dst = binary.AppendUvarint(dst, timeout)
	dst = c.Process.Append(dst)
	dst = binary.BigEndian.AppendUint64(dst, c.Cluster)
	dst = binary.AppendUvarint(dst, uint64(c.Through))
	if c.Final {
		return append(dst, 1)
	}
	return append(dst, 0)
}

// readClaim decodes a claim. It returns the member separately, so that validation does not allocate.
func readClaim(c *codec.Reader) (claim Claim, member []byte) {
	member, claim.Origin = readProcess(c)
	claim.Cluster = c.Uint64("cluster")
	claim.Through = c.Int63("check-in time")
	flags := c.Byte("check-in flags")
	if flags > 1 {
		c.Fail("check-in flags")
	}
	claim.Final = flags == 1
	return claim, member
}

// Claim returns the claim of a CheckIn.
func (op *Op) Claim() Claim {
	claim, member := readClaim(&codec.Reader{Rest: op.list})
	claim.Member = string(member)
	return claim
}

// A Loss is a reason why invalidations may have been lost. The numeric values are stored in the log and in snapshots,
// so add new reasons only at the end.
type Loss uint8

// The reasons for a loss.
const (
	// ProcessVanished means that a process was replaced or removed without having checked out.
	ProcessVanished Loss = iota
	// ClusterStopped means that no process was checked in for a long time.
	ClusterStopped
	// ClusterChanged means that the state comes from another cluster, or that a process does.
	ClusterChanged
	// InvalidationsDropped means that a process has dropped invalidations that the cluster rejected.
	InvalidationsDropped

	numLosses
)

// ReadLoss decodes a Loss, which takes one byte.
func ReadLoss(c *codec.Reader) Loss {
	l := Loss(c.Byte("loss"))
	if l >= numLosses {
		c.Fail(fmt.Sprintf("loss %d", l))
	}
	return l
}

// AppendReportLoss appends a ReportLoss.
func AppendReportLoss(dst []byte, timeout uint64, p Process, l Loss) []byte {
	dst = append(dst, byte(ReportLoss))
	dst = binary.AppendUvarint(dst, timeout)
	return append(p.Append(dst), byte(l))
}

// Loss returns the process and the reason of a ReportLoss.
func (op *Op) Loss() (Process, Loss) {
	c := codec.Reader{Rest: op.list}
	p := ReadProcess(&c)
	return p, ReadLoss(&c)
}
