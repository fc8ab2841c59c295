package relay

import (
	"fmt"
	"net"
	"time"
)

const (
	// CommitTimeout is how long a member tries to commit a removal. It outlasts an election.
	CommitTimeout = 2 * time.Second
	// transferTimeout is how long a member waits for a request, and for the client to take the response.
	transferTimeout = 2 * time.Second
	// responseTimeout is how long a client waits. It includes the second in which a member waits for the others.
	responseTimeout = CommitTimeout + 2*time.Second
)

// Serve reads a request from a client's connection, and responds with the result of remove, which receives only valid
// requests, including the empty ones of [Client.Ping]. It returns an error if it could not respond. The caller must
// close the connection.
func Serve(conn net.Conn, remove func(Request) error) error {
	_ = conn.SetDeadline(time.Now().Add(transferTimeout)) // if this fails, so does the read
	r, err := readMessage[Request](conn)
	if err != nil {
		return fmt.Errorf("reading a request: %w", err)
	}
	result := r.check()
	if result == nil {
		result = remove(r)
	}
	_ = conn.SetDeadline(time.Now().Add(transferTimeout))
	return writeResponse(conn, result)
}
