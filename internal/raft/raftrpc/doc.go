// Package raftrpc carries Raft's messages between nodes. [Transport] is the raft.Transport of one
// group during one incarnation. It uses the sessions of internal/transport/rpc.
//
// A session sends a message again if the connection breaks before the answer has arrived. So
// messages arrive twice, and late. Raft allows both for all of them but one: the order to become a
// candidate names its term, and counts in that term only.
package raftrpc
