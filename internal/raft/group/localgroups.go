package group

import "sync"

// localGroups lists the groups of a process.
type localGroups struct {
	mu     sync.Mutex
	groups []*Group
}

func (l *localGroups) add(g *Group) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.groups = append(l.groups, g)
}

// countPartitionReplicas returns the number of partition groups with a running replica.
func (l *localGroups) countPartitionReplicas() (n int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, g := range l.groups {
		if r := g.Replica(); r != nil && !r.IsMetadata() {
			n++
		}
	}
	return n
}

// diskLogForTransfers returns the total size of the log entries on disk that follow snapshots being sent.
func (l *localGroups) diskLogForTransfers() (bytes int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, g := range l.groups {
		if r := g.Replica(); r != nil {
			bytes += r.storage.diskBytesForTransfers()
		}
	}
	return bytes
}
