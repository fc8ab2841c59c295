// Package upgrade tests clusters that mix two releases, using real processes. It contains only tests.
//
// The older release is the checkout. The newer release is the checkout with the build tag nextversion,
// which adds a protocol version. The tests named TestEarlierRelease… roll between the checkout and the revisions
// that .ci/baseline names. They skip without the Git history. See docs/design/protocol-versions.md.
//
//	go -C test/system/upgrade test -v -timeout 1h -run TestRolls -clusters 20 -rolls 5 -parallel 5
package upgrade
