package membership

import "github.com/inelpandzic/imdgo/internal/transport"

// A promise is a node's commitment to form a cluster with one particular node, the bootstrapper, and with
// no other. Bootstrapping requires promises from a majority of the seeds, so two clusters can never be
// bootstrapped.
//
// A promise lapses when the bootstrapper releases it or is gone, or when all other seeds ignore the
// bootstrapper. It must not simply time out. Scenario: of five nodes, A holds the promises
// of B and C, bootstraps {A, B, C}, and is isolated by a network partition together with C. If B's promise
// timed out, B could bootstrap {B, D, E}, and both clusters would have a quorum.
type promise struct {
	to          transport.Incarnation // the bootstrapper, or 0 if there is no promise
	name        string                // the bootstrapper's address
	round       uint64                // number of the bootstrapper's latest attempt
	seedsDiffer bool                  // the bootstrapper lists other seeds, so silence does not void the promise
}
