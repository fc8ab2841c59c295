package transport

import "crypto"

// Internals for the tests in package wire_test.
const (
	MinPendingAge = minPendingAge
	PreambleSize  = preambleSize
	ReplySize     = replySize
)

// NewQuickSecret is NewSecret for tests. A secret takes no time, also with the race detector.
func NewQuickSecret(secrets ...string) (*TLS, error) { return newSecret(1, secrets) }

// SecretKey returns the public key of the CA of a secret.
func SecretKey(secret string) (crypto.PublicKey, error) {
	key, err := secretKey(secretRounds, secret)
	return key.Public(), err
}

// EncodePreamble returns a preamble that speaks some versions.
func EncodePreamble(lowest, highest uint8, purpose Purpose, origin Incarnation, name string) []byte {
	return preamble{lowest, highest, purpose, origin, name}.encode()
}

// EncodeReply returns a reply.
func EncodeReply(version uint8, r Rejection, i Incarnation) []byte {
	return reply{version, r, i, lowestVersion, highestVersion}.encode()
}
