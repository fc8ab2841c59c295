package membership

import (
	"fmt"
	"maps"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/transport"
)

// check refuses a response with a time or a version that no cluster can reach. This node would take
// them over: a new leader begins with the time that the others tell, and the versions of a new
// cluster begin above all known ones.
func (r *response) check() error {
	if r.Time < 0 || r.Time > command.MaxTime || r.HighestVersion > command.MaxVersion {
		return fmt.Errorf("implausible: %v since the cluster began, version %d", time.Duration(r.Time), r.HighestVersion)
	}
	return nil
}

// bound makes the response safe to use. Its texts end up in logs and on terminals.
func (r *response) bound() {
	r.Release, r.Zone, r.Reason = transport.Printable(r.Release), transport.Printable(r.Zone), transport.Printable(r.Reason)
	maps.DeleteFunc(r.Moved, func(_, place string) bool { return transport.CheckAddress(place) != nil })
}
