package command

import "time"

// IsInternal reports whether a map belongs to imdgo itself. Users' maps cannot have such a name,
// and only the leader writes to such maps.
func IsInternal[Name string | []byte](name Name) bool { return len(name) > 0 && name[0] == 0 }

// Limits of the log. The leader checks each forwarded batch against these limits before it
// proposes the batch, because a replica stops if it cannot apply an entry.
const (
	// MaxKey is the maximum size of an encoded key, in bytes.
	MaxKey = 64 << 10
	// MaxName is the maximum length of a map's name, in bytes.
	MaxName = 255
	// MaxElements is the maximum number of pairs of a SetMany, and of keys of a Delete. All other
	// writes wait while the replicas apply an operation, and should wait for 250 ms at most.
	// BenchmarkLargestOperation measures that time with three nodes in one process on two cores.
	// The median is 50 ms, and the maximum 115 ms. If other processes need the cores as well, the
	// time is three times as long.
	MaxElements = 25_000
	// MaxContent is the maximum size of the keys and values of an operation, in bytes. Other writes
	// wait for the largest value as long as for MaxElements entries.
	MaxContent = 16<<20 + MaxKey
	// OpOverhead is the maximum that an operation takes beside its keys and values, in bytes.
	OpOverhead = 1024
	// MaxOp is the maximum size of an operation, in bytes.
	MaxOp = MaxContent + OpOverhead
	// MaxBatch is the maximum size of a batch, in bytes. A node adds operations while the batch is
	// below its target size, so the last operation can exceed the target by up to MaxOp.
	MaxBatch = MaxOp + 1<<20
	// MaxVictims is the maximum size of the list of victims in an entry, in bytes. The list
	// consists of keys, so long keys could otherwise make the entry larger than MaxEntry.
	MaxVictims = 4 << 20
	// MaxEntry is the maximum size of a log entry, in bytes.
	MaxEntry = MaxBatch + 2*MaxVictims
	// MaxWindow is the maximum distance between an origin's first pending sequence number and its
	// latest one. It also bounds the table of results that every node keeps.
	MaxWindow = 1 << 16
	// MaxTimeout is the maximum timeout of an operation, counted from the base time of its batch.
	// Nodes keep the result of an operation until its timeout has passed.
	MaxTimeout = time.Hour
	// MaxTime is the maximum time stamp, about 100 years after the cluster began. A later stamp
	// would expire all entries, and leave no room for the stamps of later leaders.
	MaxTime = int64(100 * 365 * 24 * time.Hour)
	// MaxVersion is the maximum version with which a cluster begins, or that a state has. The
	// versions after it last for all writes of any cluster. If they overflowed, old versions would
	// be used again.
	MaxVersion = 1 << 62
)
