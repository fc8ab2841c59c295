package status

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/inelpandzic/imdgo/internal/config"
	"github.com/inelpandzic/imdgo/internal/membership"
	"github.com/inelpandzic/imdgo/internal/membership/health"
	"github.com/inelpandzic/imdgo/internal/membership/quorum"
	"github.com/inelpandzic/imdgo/internal/node"
	"github.com/inelpandzic/imdgo/internal/status/catalog"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/monitor"
)

// This file finds the problems of the members and their quorum.

// entriesLostFormat is the text of the entries_lost problem.
const entriesLostFormat = "the cluster lost the %v entries of %s at %s UTC: %s. GetOrLoad reloads its values, " +
	"but explicit writes are lost, and after a merge, deleted entries can reappear. To keep the entries after a " +
	"crash, use WithDataDir"

// pastLosses returns an entries_lost problem for each recent entries_lost event, so that a loss is still
// reported after the process that detected it has exited. It omits the losses that are already in reported.
func (s *Status) pastLosses(reported []monitor.Problem) (problems []monitor.Problem) {
	events, _, _ := s.EventsAfter(0)
	for _, e := range events {
		address := transport.TrimIncarnation(e.NodeID)
		isSame := func(p monitor.Problem) bool {
			return p.Name == e.Name && p.NodeID != "" && transport.TrimIncarnation(p.NodeID) == address
		}
		if e.Name == "entries_lost" && s.config.Clock.Now().Sub(e.Time) < lossWindow &&
			!slices.ContainsFunc(reported, isSame) {
			text := fmt.Sprintf(entriesLostFormat, e.Details["entries"], address, e.Time.Format(time.TimeOnly),
				e.Details["reason"])
			problems = append(problems, catalog.New(e.Name, "", text))
		}
	}
	return problems
}

// quorumProblems returns the problems that affect the quorum.
func quorumProblems(stats node.Stats, rows []health.Row, cfg *config.Config) []monitor.Problem {
	if lost := stats.LostQuorum; lost != nil {
		text := fmt.Sprintf("writes have failed since %s UTC, because too many voters are unreachable: %s; %s",
			lost.Since.UTC().Format(time.TimeOnly), strings.Join(lost.IDs(), " "), quorumLossAdvice(lost, rows))
		return []monitor.Problem{catalog.New("quorum_lost", "", text)}
	}
	if stats.Leader == "" {
		return []monitor.Problem{catalog.New("no_leader", "",
			"this member has no leader, so writes are blocked. If this lasts more than a few seconds, check the "+
				"member's network")}
	}
	voters, missing := countVoters(rows)
	if missing > 0 && voters-missing == voters/2+1 {
		return []monitor.Problem{catalog.New("quorum_at_risk", "",
			fmt.Sprintf("%d of %d voters are unreachable: do not stop another voter, or writes will fail",
				missing, voters))}
	}
	return slices.Concat(missingMembers(rows, voters, cfg), zoneProblems(rows))
}

// quorumLossAdvice tells the operator what to do after a lost quorum. Only a person can know whether the
// missing machines are permanently gone.
func quorumLossAdvice(lost *membership.LostQuorum, rows []health.Row) string {
	voters, missing := countVoters(rows)
	result := "nothing is lost"
	condition := "their machines are permanently lost"
	inMemory := func(r health.Row) bool { return r.IsVoter() && r.Error != "" && !r.Durable }
	if 2*missing > voters && slices.ContainsFunc(rows, inMemory) {
		result = "the cache restarts empty"
		condition += " or you need to keep the entries"
	}
	text := "if the missing processes are running, repair the network and do not restart them. If they " +
		"have exited, start them, and " + result
	if lost.MayNeedRecover() {
		text += ". If " + condition + ", first call Recover on a remaining member"
	}
	if voters == 2 {
		text += ". With a third member, writes continue while one is down"
	}
	return text
}

// zoneProblems returns a problem if the quorum would not survive the loss of one zone.
func zoneProblems(rows []health.Row) []monitor.Problem {
	var members []quorum.Member
	voters, _ := countVoters(rows)
	for _, row := range rows {
		members = append(members, quorum.Member{IsVoter: row.IsVoter(), Zone: row.Zone})
	}
	zone, votes := quorum.Dominant(members)
	if zone == "" || voters < 3 {
		return nil
	}
	return []monitor.Problem{catalog.New("quorum_zone_dependent", "",
		fmt.Sprintf("%d of the %d voters are in zone %q, so writes fail if that zone fails: run more seeds in at "+
			"least two other zones", votes, voters, zone))}
}

// missingMembers returns a problem if the cluster has fewer members than configured.
func missingMembers(rows []health.Row, voters int, cfg *config.Config) []monitor.Problem {
	var addresses []string
	for _, row := range rows {
		addresses = append(addresses, row.Address)
	}
	expected := cfg.ExpectedMembers()
	names := cfg.MissingMembers(addresses)
	if len(rows) == 0 || len(rows) >= expected {
		return nil
	}
	text := fmt.Sprintf("the cluster has %d of the %d configured members", len(rows), expected)
	if len(names) == expected-len(rows) {
		text += ", without " + strings.Join(names, " and ")
	}
	text += ": check that the process is running and responsive; if the member is permanently gone, update " +
		"WithMembers or WithMinInstances"
	if voters == 2 {
		text += "; until then, writes stop if one of the two remaining voters crashes"
	}
	return []monitor.Problem{catalog.New("members_missing", "", text)}
}

func countVoters(rows []health.Row) (voters, missing int) {
	for _, row := range rows {
		if row.IsVoter() {
			voters++
			if row.Error != "" {
				missing++
			}
		}
	}
	return voters, missing
}

// memberProblems returns the problems of individual members, as the leader sees them.
func memberProblems(rows []health.Row) (problems []monitor.Problem) {
	releases := make(map[string]string) // maps each release to one member that runs it
	for _, row := range rows {
		switch {
		case row.Error != "":
			problems = append(problems, catalog.New("member_unreachable", row.NodeID,
				fmt.Sprintf("the member has not responded for %v: %s; check its process and the "+
					"network between the members",
					max(row.Silence.Round(time.Second), time.Second), row.Error)))
		case row.Lag > maxLag:
			problems = append(problems, catalog.New("member_lagging", row.NodeID,
				fmt.Sprintf("the member lags by %v (%d log entries): reads on the member return stale "+
					"values; check its CPU usage and network", row.Lag.Round(time.Second), row.LagEntries)))
		case row.SlowReason != "":
			problems = append(problems, catalog.New("member_slow", row.NodeID,
				"the member is slow: "+row.SlowReason+"; check its CPU usage, disk and network"))
		}
		if row.DelaysCalls {
			problems = append(problems, catalog.New("member_delays_calls", row.NodeID,
				"invalidations and writes with WaitForAll keep waiting for the member, for up to a second each: "+
					"check its CPU usage, disk and network, or stop it"))
		}
		if row.Version != "" && row.Error == "" {
			releases[row.Version] = row.NodeID
		}
	}
	if len(releases) > 1 {
		var list []string
		for release, id := range releases {
			list = append(list, release+" on "+id)
		}
		slices.Sort(list)
		problems = append(problems, catalog.New("version_mismatch", "",
			"members run different releases of imdgo: "+strings.Join(list, ", ")+
				"; finish the deployment"))
	}
	return problems
}

// budgetProblems returns a problem if the smallest memory budget, which limits the whole cluster, is less
// than half the median budget. Using the median keeps one member with a large budget from making all others
// look small.
func budgetProblems(rows []health.Row) []monitor.Problem {
	rows = slices.DeleteFunc(slices.Clone(rows), func(r health.Row) bool { return r.BudgetBytes == 0 })
	if len(rows) < 2 {
		return nil
	}
	slices.SortStableFunc(rows, func(a, b health.Row) int { return cmp.Compare(a.BudgetBytes, b.BudgetBytes) })
	smallest := rows[0]
	median := rows[len(rows)/2]
	if smallest.BudgetBytes >= median.BudgetBytes/2 {
		return nil
	}
	return []monitor.Problem{catalog.New("memory_budget_low", smallest.NodeID, fmt.Sprintf(
		"the member has %.1f MiB for entries and the others have %.1f MiB, so all members evict entries early: "+
			"give it as much memory as the others", float64(smallest.BudgetBytes)/(1<<20),
		float64(median.BudgetBytes)/(1<<20)))}
}
