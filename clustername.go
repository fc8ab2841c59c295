package imdgo

import (
	"cmp"
	"strings"

	"github.com/inelpandzic/imdgo/internal/transport"
)

// WithClusterName sets the name of the cluster. Give the same name to all nodes. Nodes with
// different names refuse each other, so that a node with the member list of another cluster cannot
// join it by mistake. Both names then appear in a logged warning, and in the error of
// [Cache.WaitReady]. Default: "default". Maximum: 64 characters. A name has visible ASCII characters,
// and no spaces.
//
// Nodes with the default name compare their lists of members. Two nodes connect only if their lists
// overlap. The overlap must be more than half of the shorter list. Nodes with the same custom name
// connect even if their lists differ. So do not give two services one name.
//
// A data directory keeps the name of its cluster, and New refuses any other name. Only a cluster
// with the default name can get a name later: restart its nodes one after the other with the new
// name. Writes pause until a majority of the voters has the new name. Without data directories, the
// cluster loses all entries by this change.
func WithClusterName(name string) Option {
	return option(func(s *settings) error {
		name = strings.TrimSpace(name)
		if err := transport.CheckClusterName(name); err != nil {
			return invalid("%w", err)
		}
		s.cluster = cmp.Or(name, s.cluster)
		return nil
	})
}
