package group

import (
	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
)

// onStored is [raftrpc.Config.OnStored]. It reads only the headers of the batches.
func (r *Replica) onStored(entry *raft.Log) {
	g := r.group
	if !g.isMetadata() || g.cfg.OnOwnEntry == nil {
		return
	}
	logEntry, err := command.ReadLogEntry(entry.Data)
	if err != nil {
		return // the state machine reports it
	}
	var batch command.Batch
	for logEntry.Next(&batch) {
		if batch.Origin == g.Origin {
			g.cfg.OnOwnEntry(entry.Index)
			return
		}
	}
}
