// Package lint tests the project rules that golangci-lint cannot express: a pure state machine,
// contained panics, frozen golden files, the links and the names in documents, and the cost of imdgo
// in a user's binary.
package lint
