package group

import (
	"strings"
	"testing"

	"github.com/hashicorp/go-hclog"
)

func TestRaftLoggerKeepsOnlyDiskErrorsAndEvents(t *testing.T) {
	var output strings.Builder
	log := newRaftLogger(hclog.New(&hclog.LoggerOptions{Output: &output, Level: hclog.Info, DisableTime: true}))
	log.Info("entering follower state")
	log.Warn("failed to contact")
	log.Error("failed to heartbeat to")
	log.With("id", 1).Info("snapshot restore progress")
	log.Named("snapshot").Info("creating new snapshot")
	log.Error("failed to commit logs")
	log.Warn("damaged", "event", "snapshot_corrupted")
	want := "[ERROR] raft: failed to commit logs\n[WARN]  raft: damaged: event=snapshot_corrupted\n"
	if output.String() != want {
		t.Errorf("got\n%swant\n%s", &output, want)
	}
}
