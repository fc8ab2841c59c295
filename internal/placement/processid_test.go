package placement

import (
	"testing"

	"github.com/inelpandzic/imdgo/internal/transport"
)

func TestProcessID(t *testing.T) {
	node := transport.NewNodeID("a:1", 1)
	for _, test := range []struct {
		id        ProcessID
		text      string
		isDurable bool
	}{
		{NewProcessID(node, 1), "a:1/0000000000000001#0000000000000001", true},
		{NewProcessID(node, 2), "a:1/0000000000000001#0000000000000002", false},
		{AnyProcess(node), "a:1/0000000000000001", false},
	} {
		if string(test.id) != test.text || test.id.Node() != node || test.id.IsDurable() != test.isDurable {
			t.Errorf("%q: Node, IsDurable = %q, %t; want %q: %q, %t", test.id, test.id.Node(), test.id.IsDurable(),
				test.text, node, test.isDurable)
		}
	}
}
