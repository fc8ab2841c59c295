package partition

// A transition is what a node does with its replica of a partition when it applies the partition's next row of the
// placement table.
type transition uint8

const (
	// dropState discards the replica, because the node is not a voter of the next epoch.
	dropState transition = iota
	// startEmpty discards the replica, and starts the next epoch without entries.
	startEmpty
	// resumeFiles loads the replica from the files of a previous process.
	resumeFiles
	// keepState starts the next epoch from the replica in memory.
	keepState
)

// localState describes what a node has of a partition when it applies a row.
type localState struct {
	isVoter  bool   // the row lists this process
	retained uint64 // the epoch of the replica that is retained in memory from a previous cluster, or 0
	// mayHaveFiles is true if a previous process may have left files, which this one has not loaded. newestOnDisk is
	// then the newest epoch with files, or 0.
	mayHaveFiles bool
	newestOnDisk uint64
}

// chooseTransition decides how a node enters the epoch in next.
//
// An epoch that starts empty has data as soon as it runs. A node that may have taken part in it must therefore not
// start it empty again, even if its files are missing; see [clusterView.markStarted].
func chooseTransition(next *row, local localState) transition {
	if !local.isVoter {
		return dropState
	}
	isRetained := next.Retained || local.retained == next.Epoch
	hasRun := local.mayHaveFiles && (next.Started || local.newestOnDisk == next.Epoch)
	switch {
	case next.startsEmpty() && !isRetained && !hasRun:
		return startEmpty
	case local.mayHaveFiles:
		return resumeFiles
	default:
		return keepState
	}
}
