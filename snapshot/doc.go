// Package snapshot writes and checks snapshots of the cache, and keeps them for Raft.
//
// [Writer] and [Decoder] implement the format. [MemoryStore] and [FileStore] implement
// raft.SnapshotStore. The package does not know the state: the caller writes it as records, and
// builds it from records.
//
// The package is part of imdgo and carries no compatibility promise.
//
// # Format
//
//	stream  = "imdgosnp" level payload-size chunk* end
//	chunk   = length bytes checksum              64 KiB, the last one may be shorter
//	end     = 0 digest                           of the whole payload
//	payload = (length record)*
//
// level has one byte; payload-size and digest (xxHash64) have eight; length and checksum
// (CRC-32C) have four. All numbers are big endian. Raft needs the size of a stream before its
// first byte: [Size] computes it from the size of the payload.
//
// A Decoder passes on a record as soon as the checksums of its chunks are right. Do not use a
// state before Close has returned nil: the rest of the stream may be missing.
package snapshot
