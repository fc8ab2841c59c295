package rpc

// Kind identifies the type of a request. Together with the number of a Raft group, it selects the [Handler].
type Kind uint8

// The numbers are part of the protocol: add new ones, and never change or reuse them.
const (
	// KindPing is sent by [Pool.Ping], and served by the pool itself.
	KindPing Kind = 0

	// Raft's messages; see package raftrpc. Their numbers are consecutive.
	KindAppend    Kind = 1
	KindHeartbeat Kind = 2
	KindVote      Kind = 3
	KindPreVote   Kind = 4
	KindCampaign  Kind = 5 // Raft's TimeoutNow
	KindSnapshot  Kind = 6

	// KindForward carries a batch of operations to the leader; see package forward.
	KindForward Kind = 16
	// KindForwardOptional replaces KindForward for optional batches. Requests of one kind arrive in order, so other
	// batches could otherwise not pass them on the way to the leader.
	KindForwardOptional Kind = 24

	// The packages membership, partition and lease each serve several methods through a [Mux].
	KindMembership Kind = 17
	KindPartition  Kind = 18
	KindLease      Kind = 23

	// KindConfirm waits until members have applied a log entry; see package confirm.
	KindConfirm Kind = 25

	// KindPartitionRead reads keys from the replicas of partitions.
	KindPartitionRead Kind = 19

	// The leader's requests to the members; see package health.
	KindHealthReport Kind = 21
	KindHealthPing   Kind = 22
)
