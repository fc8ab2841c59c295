// Package panics checks that a service survives any panic of imdgo.
//
// Its test plants a panic in functions of every package, and uses a cluster meanwhile as a service
// does. This takes minutes, so it only runs on request. This command tries five functions of each
// package:
//
//	go -C test/system/chaos test ./panics -timeout 1h -functions 5 -v
package panics
