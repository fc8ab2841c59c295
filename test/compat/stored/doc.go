// Package stored tests that data directories of earlier releases still hold their entries. It contains only tests.
//
// An entry is found again only if its key's encoding and partition, its type's fingerprint, its value's encoding and
// its tags' hashes are unchanged. All of these are formats. The tests use only the public API, so that any release can
// run them. To add the directory of the release at REF, run this at the root of the repository, with the name of the
// next set of golden files as SET (see docs/design/protocol-versions.md):
//
//	release=$(mktemp -d) && git archive REF | tar -x -C "$release"
//	mkdir -p "$release/test/compat/stored" && cp test/compat/stored/*.go "$release/test/compat/stored"
//	go -C "$release/test/compat" test ./stored -run TestOwnDirectory \
//		-save "$PWD/test/compat/stored/testdata/SET/directory.zip"
package stored
