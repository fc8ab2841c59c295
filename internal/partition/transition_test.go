package partition

import (
	"testing"

	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
)

func TestChooseTransition(t *testing.T) {
	const epoch = 5
	var (
		empty     = row{Epoch: epoch, Start: emptyStart(epoch)}
		started   = row{Row: empty.Row, Started: true}
		retained  = row{Row: empty.Row, Retained: true}
		continued = row{Epoch: epoch, Start: protocol.LogPosition{Term: 3, Index: 70}}
	)
	running := localState{isVoter: true}
	recovered := func(epoch uint64) localState { return localState{isVoter: true, retained: epoch} }
	restarted := func(newest uint64) localState {
		return localState{isVoter: true, mayHaveFiles: true, newestOnDisk: newest}
	}
	for _, tt := range []struct {
		name  string
		next  row
		local localState
		want  transition
	}{
		{"replica moved away", continued, localState{}, dropState},
		{"replica moved away during a restart", continued, localState{mayHaveFiles: true, newestOnDisk: 4}, dropState},
		{"another node starts the partition", empty, localState{}, dropState},

		{"voters change", continued, running, keepState},
		{"partition is new or was lost", empty, running, startEmpty},
		{"other voters started first", started, running, startEmpty},

		{"cluster adopted the replica", retained, recovered(epoch - 1), keepState},
		{"node retained this very epoch", empty, recovered(epoch), keepState},
		{"partition was lost after the recovery", empty, recovered(epoch - 1), startEmpty},

		{"restart within the epoch", continued, restarted(epoch), resumeFiles},
		{"restart before the epoch", continued, restarted(epoch - 1), resumeFiles},
		{"restart without the inherited files", continued, restarted(0), resumeFiles},
		{"first start with a data directory", empty, restarted(0), startEmpty},
		{"partition was lost during a restart", empty, restarted(epoch - 1), startEmpty},
		{"restart before the epoch is marked as started", empty, restarted(epoch), resumeFiles},
		{"files of a started epoch are missing", started, restarted(0), resumeFiles},
		{"restart after a recovery", retained, restarted(epoch - 1), resumeFiles},
	} {
		if got := chooseTransition(&tt.next, tt.local); got != tt.want {
			t.Errorf("%s: got transition %d, want %d", tt.name, got, tt.want)
		}
	}
}
