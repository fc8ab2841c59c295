package membership

import (
	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
)

// FirstVersion implements [group.Membership]. A new cluster starts its cache entry versions above those of
// its predecessor, even if it recovers the predecessor's data; see [Process.Recovered]. Otherwise a version
// could be used twice, and a conditional write could overwrite a value that its caller has never seen.
//
// Versions start at the wall clock time in microseconds. A cluster performs fewer than a million writes per
// second, so its versions never catch up with the clock. In case the wall clock is wrong, they also start
// above every version known to this node.
func (m *Member) FirstVersion() uint64 { return m.firstVersion(m.metadata.State()) }

func (l *local) firstVersion(state *fsm.Machine) uint64 {
	p := l.cfg.Process
	if v := state.Version(); v > 0 && v >= p.minVersion.Load() {
		return 0
	}
	now := min(max(0, l.cfg.Now().UnixMicro()), command.MaxVersion/2) // a wrong clock must not exhaust the versions
	known := max(p.minVersion.Load(), uint64(now), p.highestVersion.Load(), state.HighestVersion())
	return min(known+1, command.MaxVersion)
}
