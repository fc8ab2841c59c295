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
	// MaxElements is the maximum number of pairs in a SetMany, of keys in a Delete, and of removals and keys
	// together in an Invalidate. Applying an operation blocks all other writes, and should take at most
	// 250 ms. BenchmarkLargestOperation measures a median of 50 ms and a maximum of 115 ms, with three nodes in
	// one process on two cores, and three times that if other processes compete for the cores.
	MaxElements = 25_000
	// MaxInvalidatedTags is the maximum number of tags in a DeleteTagged, and in an Invalidate. A node can merge the
	// repeats among its pending tags only as long as the distinct ones fit into one operation.
	MaxInvalidatedTags = 50_000
	// MaxContent is the maximum total size of an operation's keys, values and tags, in bytes. A value of this
	// size blocks other writes about as long as MaxElements entries do. Tags take longer, because each is indexed.
	MaxContent = 16<<20 + MaxKey
	// OpOverhead is the maximum size of an operation excluding its keys, values and tags, in bytes.
	OpOverhead = 1024
	// MaxOp is the maximum size of an operation, in bytes.
	MaxOp = MaxContent + OpOverhead
	// MaxBatch is the maximum size of a batch, in bytes. A node adds operations while the batch is
	// below its target size, so the last operation can exceed the target by up to MaxOp.
	MaxBatch = MaxOp + 1<<20
	// MaxVictims is the maximum size, in bytes, of a log entry's list of cache entries to evict. The list
	// consists of keys, so long keys could otherwise make the log entry larger than MaxEntry.
	MaxVictims = 4 << 20
	// MaxEntry is the maximum size of a log entry, in bytes.
	MaxEntry = MaxBatch + 2*MaxVictims
	// MaxWindow is the maximum distance between a node's lowest pending sequence number and its highest
	// one. It thereby bounds the number of that node's results that replicas keep for deduplication.
	MaxWindow = 1 << 16
	// OptionalBatchSize is the size in bytes up to which loaded values share an optional [Batch]. It is small,
	// because the leader cannot divide a batch, and other writes wait while it is replicated.
	OptionalBatchSize = 30 << 10
	// MaxTimeout is the maximum timeout of an operation, counted from the base time of its batch.
	// Nodes keep the result of an operation until its timeout has passed.
	MaxTimeout = time.Hour
	// MaxTime is the maximum timestamp, about 100 years of cluster time. A corrupt timestamp beyond it
	// would expire all cache entries, and leave later leaders too little room to advance the clock without
	// overflow.
	MaxTime = int64(100 * 365 * 24 * time.Hour)
	// MaxVersion is the highest write version at which a new cluster may start, or that a snapshot may
	// contain. The range above it suffices for all writes of any cluster, so versions never overflow and
	// repeat.
	MaxVersion = 1 << 62
)
