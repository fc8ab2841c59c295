// Package raftrpc carries Raft's messages between nodes. [Transport] is the raft.Transport of one
// group during one incarnation. It uses the sessions of internal/transport/rpc.
//
//	transport.go  the messages that Raft sends and waits for
//	pipeline.go   the log entries that a leader sends to a follower
//	commits.go    how followers learn what is committed
//	incoming.go   the messages of other nodes
//	heartbeat.go  the heartbeats of the leader
//	codec.go      the encoding
//	validate.go   the messages that Raft must never get
//	progress.go   what followers have confirmed
//
// A session sends a message again if the connection breaks before the answer has arrived. So
// messages arrive twice, and late. Raft allows both for all of them but one: the order to become a
// candidate names its term, and counts in that term only.
package raftrpc
