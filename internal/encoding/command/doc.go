// Package command defines the encoding of log entries: the nodes' operations, the leader's decisions, and
// the result of each operation. It also defines the reasons for which a leader rejects a batch.
//
// One Raft entry holds batches from one or more nodes. The codec is hand-written, because each write is
// decoded on every node, and even MessagePack's low-level calls are several times slower. BenchmarkEncodeSet and
// BenchmarkDecodeSet time this codec.
//
//	entry    = protocol timestamp wallTime count decision* count batch*
//	decision = kind count                             (expire)
//	           kind version                           (first version)
//	           kind member bytes limit share          (limit)
//	           kind flags                             (defer)
//	           kind bytes                             (victims, see [Victims])
//	           kind headroom                          (headroom, only after victims)
//	batch    = origin firstPending first base count size op*
//	op       = kind timeout body
//
// The body depends on the kind:
//
//	set, set-if-absent     map format key ttl value tags
//	set-if-version         map format key old ttl value tags
//	delete-if-version      map key old
//	set-many               map format ttl count pair*
//	set-many-if-unchanged  map format old since tagsSince ttl count pair*
//	increment              map format key ttl integer delta tags
//	delete                 map count key*
//	set-ttl                map key ttl
//	renew                  map nanoseconds expiry count key*
//	clear, drop            map
//	declare                map format options
//	set-options            map cluster index options
//	register               map process options count schema*
//	retire                 map count process*         (the map is empty)
//	delete-tagged          count key*                 (each key is the hash of a tag)
//	clear-tagged, barrier, checksum, no-op
//
// The fields are:
//
//	map = type name, key = bytes, value = bytes, name = bytes
//	ttl = flags nanoseconds, options = count (field value)*, process = member origin
//	format = flags [schema]                           (four bytes, big endian; see [Format])
//	pair = key value pairTTL tags                     (pairTTL is a signed varint; see [PairTTL])
//	tags = count hash*                                (eight bytes per hash; see [Tags])
//
// protocol, kind, flags and integer take one byte each. origin and cluster take eight bytes, big
// endian. Byte strings, such as member, are length-prefixed. wallTime and delta are signed varints; all
// other numbers are unsigned varints. The protocol version determines how the rest is decoded and applied;
// see package protocol.
//
// A batch holds operations from one node, with consecutive sequence numbers that start at first.
// firstPending is the lowest sequence number whose caller is still waiting for a result. An operation's
// deadline is base plus its timeout in milliseconds, in cluster time. Replicas do not apply an operation
// after its deadline.
//
// Decoding does not allocate and validates all input. It returns [ErrMalformed] for a length beyond the
// input, an unknown kind, or trailing bytes. Decoded byte slices alias the entry, and must be copied to be
// retained.
package command
