package quorum

import "slices"

// SameService reports whether the nodes with two lists of members belong together, although no name
// of a cluster says so: more than half of the shorter list is in the other one.
//
// An address can pass from one service to another one. While an old DNS record leads there, a node
// of the first service finds the second one. While a list is being changed by one name after the
// other, its nodes still belong together.
func SameService(a, b []string) bool { return 2*Common(a, b) > min(len(a), len(b)) }

// Common returns how many names are in both lists.
func Common(a, b []string) (n int) {
	for _, name := range a {
		if slices.Contains(b, name) {
			n++
		}
	}
	return n
}
