// Package node tests clusters of the nodes in internal/node, below the maps: churn, partitions and outages.
//
// The tests use imdgotest, which imports that package. In its directory, they would make go test compile everything in
// between a second time.
package node
