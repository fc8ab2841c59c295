package placement

import (
	"slices"

	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
)

// The steps from one generation to the next:
//
//  1. Nodes that shall hold the partition, and do not, receive its log as followers without a vote.
//  2. The home leader asks the voters and these followers to stop, and receives a [Report] from
//     each node that it reaches.
//  3. [Row.Next] says who the next voters are, and with which part of the log they begin. The home
//     leader writes the new row, unless the generation has changed meanwhile.
//
// Home leaders may act late, twice, or at the same time. The tests try every order of events in
// small clusters.

// complete returns how many logs have every committed entry, at least, if some voters are left.
//
// A committed entry is on a majority of the voters. So it can be missing on fewer than half of
// them, and the logs that lack it are older than all logs that have it.
func complete(voters, left int) int { return left - (voters-1)/2 }

// Survives reports whether a partition keeps every acknowledged write if only some nodes are left.
func Survives(voters, left []string) bool {
	n := 0
	for _, v := range voters {
		if slices.Contains(left, v) {
			n++
		}
	}
	return complete(len(voters), n) > 0
}

// begin returns the end of a log that has every committed entry, and that as many nodes as possible
// have. It returns false if too few voters have stopped: the others could commit further entries,
// or nobody may have the latest ones.
func (r Row) begin(reports []Report) (protocol.LogPosition, bool) {
	var newest []Report
	for _, p := range reports {
		if slices.Contains(r.Voters, p.Node) {
			newest = append(newest, p)
		}
	}
	complete := complete(len(r.Voters), len(newest))
	if complete <= 0 {
		return protocol.LogPosition{}, false
	}
	slices.SortFunc(newest, func(p, q Report) int { return q.End().Compare(p.End()) })
	newest = newest[:complete]
	for common := newest[complete-1]; ; common.Terms = common.Terms[:len(common.Terms)-1] {
		end := common.End()
		if !slices.ContainsFunc(newest, func(p Report) bool { return !p.Has(end) }) {
			return end, true
		}
		if len(common.Terms) == 0 {
			return protocol.LogPosition{}, false // impossible: each has every entry known to be committed
		}
	}
}

// Next returns the row of the next generation. want has the nodes that shall hold the partition,
// the future leader first. reports has the answers of all nodes that the home leader reaches. If a
// wanted node lacks a part of the log, a former voter takes its place.
//
// Next returns false if the former voters that have answered may lack acknowledged writes.
func (r Row) Next(want []string, reports []Report) (Row, bool) {
	begin, known := r.begin(reports)
	if !known {
		return Row{}, false
	}
	next := Row{Epoch: r.Epoch + 1, Start: begin}
	for _, n := range slices.Concat(want, r.Voters) {
		has := slices.ContainsFunc(reports, func(p Report) bool {
			return p.Node == n && !p.NoSnapshot && p.Has(begin)
		})
		if has && len(next.Voters) < len(want) && !slices.Contains(next.Voters, n) {
			next.Voters = append(next.Voters, n)
		}
	}
	return next, len(next.Voters) > 0
}

// Inherit returns the voters of a generation in a cluster that has replaced the former one. heirs
// has the new IDs of the voters that have come along with their copies. whole reports whether they
// have every acknowledged write. If they may not, the first heir goes on alone.
func (r Row) Inherit(heirs map[string]string) (voters []string, whole bool) {
	var left []string
	for _, v := range r.Voters {
		if heir, ok := heirs[v]; ok && !slices.Contains(r.Voters, heir) {
			v, left = heir, append(left, heir)
		}
		voters = append(voters, v)
	}
	if whole = Survives(voters, left); whole || len(left) == 0 {
		return voters, whole
	}
	return left[:1], false
}
