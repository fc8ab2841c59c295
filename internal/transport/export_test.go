package transport

// Internals for the tests in package transport_test.
const (
	MinPendingAge = minPendingAge
	PreambleSize  = preambleSize
	ReplySize     = replySize
)

// NewQuickSecret is like NewSecret with a single derivation round, so it is fast even under the race
// detector.
func NewQuickSecret(secrets ...string) (*TLS, error) { return newSecret(1, secrets) }

// EncodePreamble returns an encoded preamble.
func EncodePreamble(lowest, highest uint8, purpose Purpose, origin Incarnation, name string) []byte {
	return preamble{lowest, highest, purpose, origin, name}.encode()
}

// EncodeReply returns an encoded reply.
func EncodeReply(version uint8, r Rejection, i Incarnation) []byte {
	return reply{version, r, i, lowestVersion, highestVersion}.encode()
}
