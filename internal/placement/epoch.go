package placement

import (
	"slices"

	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
)

// A partition moves to its next epoch, a new Raft group with other voters, in three steps:
//  1. Its new nodes receive the log as non-voters.
//  2. The metadata leader seals the replicas on the voters and the new nodes, and gets a [Report]
//     from each node that it can reach.
//  3. [Row.Next] chooses the next voters, and the log prefix that they start with. The metadata
//     leader writes the new row, unless the epoch has changed in the meantime.
//
// Metadata leaders may act late, twice, or concurrently. The tests explore every order of events in small
// clusters.

// minComplete returns how many of the remaining voters' logs are guaranteed to contain every committed entry.
// voters is the total number of voters, and remaining the number that are still available. The result may be
// zero or negative.
//
// A committed entry is stored on a majority of the voters, so fewer than half of them lack it. The logs
// that lack it are less up to date than all logs that contain it, so the complete logs are the most
// up-to-date ones.
func minComplete(voters, remaining int) int { return remaining - (voters-1)/2 }

// Survives reports whether a partition keeps every acknowledged write if all nodes except those in
// remaining are lost.
func Survives(voters, remaining []ProcessID) bool {
	n := 0
	for _, v := range voters {
		if slices.Contains(remaining, v) {
			n++
		}
	}
	return minComplete(len(voters), n) > 0
}

// nextStart returns the log position at which the next epoch starts. The position covers every committed
// entry, and is held by as many nodes as possible. nextStart returns false if too few voters have sealed
// (permanently stopped) their replicas and reported. The other voters could then still commit entries, or be
// the only ones to hold the latest entries.
func (r Row) nextStart(reports []Report) (protocol.LogPosition, bool) {
	var logs []Report
	for _, p := range reports {
		if slices.Contains(r.Voters, p.Node) {
			logs = append(logs, p)
		}
	}
	n := minComplete(len(r.Voters), len(logs))
	if n <= 0 {
		return protocol.LogPosition{}, false
	}
	slices.SortFunc(logs, func(p, q Report) int { return q.End().Compare(p.End()) })
	logs = logs[:n]
	for common := logs[n-1]; ; common.Terms = common.Terms[:len(common.Terms)-1] {
		end := common.End()
		if !slices.ContainsFunc(logs, func(p Report) bool { return !p.Has(end) }) {
			return end, true
		}
		if len(common.Terms) == 0 {
			return protocol.LogPosition{}, false // unreachable: each log holds every entry known to be committed
		}
	}
}

// Next returns the row of the next epoch. want lists the desired nodes, preferred leader first, and reports
// holds the responses of all reachable nodes. If a desired node lacks part of the log, a previous voter
// takes its place.
//
// Next returns false if the voters that responded may lack acknowledged writes.
func (r Row) Next(want []ProcessID, reports []Report) (Row, bool) {
	start, known := r.nextStart(reports)
	if !known {
		return Row{}, false
	}
	next := Row{Epoch: r.Epoch + 1, Start: start}
	for _, n := range slices.Concat(want, r.Voters) {
		has := slices.ContainsFunc(reports, func(p Report) bool {
			return p.Node == n && !p.NoSnapshot && p.Has(start)
		})
		if has && len(next.Voters) < len(want) && !slices.Contains(next.Voters, n) {
			next.Voters = append(next.Voters, n)
		}
	}
	return next, len(next.Voters) > 0
}

// Inherit returns an epoch's voters in the cluster that replaced the row's cluster after a recovery. successors maps
// the old IDs of the voters that retained their replicas to their new IDs. complete reports whether these replicas are
// guaranteed to contain every acknowledged write.
//
// Suppose that the voters are A, B and C. Each write is on two of them, so if A and B remain, one of them has it, and
// all three stay voters, A and B under their new IDs. If only A remains, it may lack a write, and could never form a
// quorum. So if the remaining replicas are not complete, the first of them becomes the only voter.
func (r Row) Inherit(successors map[ProcessID]ProcessID) (voters []ProcessID, complete bool) {
	var remaining []ProcessID
	for _, v := range r.Voters {
		if successor, ok := successors[v]; ok && !slices.Contains(r.Voters, successor) {
			v = successor
			remaining = append(remaining, successor)
		}
		voters = append(voters, v)
	}
	complete = Survives(voters, remaining)
	if complete || len(remaining) == 0 {
		return voters, complete
	}
	return remaining[:1], false
}
