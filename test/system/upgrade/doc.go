// Package upgrade tests clusters of two releases, on real processes. It has only tests.
//
// The older release is the checkout. The newer release is the checkout with the build tag
// nextversion, which has one more protocol version. If the repository has the tag of a release, the tests also
// roll between that release and the checkout. See docs/design/protocol-versions.md.
//
//	go -C test/system/upgrade test -v -timeout 1h -run TestRolls -clusters 20 -rolls 5 -parallel 5
package upgrade
