// Package discovery parses and resolves the seed addresses of a cluster, and identifies the local
// node among them.
package discovery
