package main

import (
	"bufio"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"math"
	"net/http"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/inelpandzic/imdgo/internal/manage/openapi"
	"github.com/inelpandzic/imdgo/internal/transport"
)

// withCommas formats n with thousands separators.
func withCommas[N int | uint64 | int64](n N) string {
	s := fmt.Sprint(n)
	for i := len(s) - 3; i > 0; i -= 3 {
		s = s[:i] + "," + s[i:]
	}
	return s
}

// formatSize formats a number of bytes in the largest unit, up to MiB, that it fills.
func formatSize(bytes int64) string {
	switch {
	case bytes < 1<<10:
		return fmt.Sprintf("%d B", bytes)
	case bytes < 1<<20:
		return fmt.Sprintf("%.1f KiB", float64(bytes)/(1<<10))
	}
	return fmt.Sprintf("%.1f MiB", float64(bytes)/(1<<20))
}

// countOf returns n with a noun, such as "1 map" or "2 maps".
func countOf(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}

// printTable writes aligned columns. head lists the column titles, separated by "|".
func printTable(to printer, head string, rows func(row func(cells ...any))) {
	w := tabwriter.NewWriter(to.out, 0, 0, 2, ' ', 0)
	fmt.Fprintln(w, strings.Join(strings.Split(head, "|"), "\t"))
	rows(func(cells ...any) {
		text := make([]string, len(cells))
		for i, cell := range cells {
			text[i] = cmp.Or(escape(fmt.Sprint(cell)), "-")
		}
		fmt.Fprintln(w, strings.Join(text, "\t"))
	})
	_ = w.Flush() // writes to the buffer in show, which cannot fail
}

// fetchCluster returns the cluster's status and members.
func (c *cli) fetchCluster() (s openapi.Status, all memberList, err error) {
	err = c.fetch("/v1/status", "headline", &s)
	if err == nil {
		all, err = c.fetchMembers()
	}
	return s, all, err
}

func (c *cli) status([]string) error {
	s, all, err := c.fetchCluster()
	if err == nil {
		err = c.show(s, func(to printer) { printSummary(to, &s, all) })
	}
	if err == nil && s.Health == "critical" {
		return exitError(exitUnhealthy)
	}
	return err
}

func printSummary(to printer, s *openapi.Status, all memberList) {
	health := map[string]string{"ok": "ok", "warning": "warning", "critical": "SEVERE"}[s.Health]
	to.printf("%-8s %s\n", health, s.Headline)
	if s.Advice != "" {
		to.printf("         %s\n", s.Advice)
	}
	if s.Problems > 0 {
		to.printf("problems %d: run imdgo doctor\n", s.Problems)
	}
	to.printf("leader   %s, term %d\n", cmp.Or(all.name(s.Leader), "none"), s.Term)
	to.printf("members  %s, %s, %d unreachable\n", countOf(s.Voters, "voter"), countOf(s.NonVoters, "non-voter"),
		s.Unreachable)
	to.printf("memory   replicated maps use %s of %s; the cache uses %s of %s on %s\n",
		formatSize(s.EntryBytes), formatSize(s.EntryBudgetBytes),
		formatSize(s.UsedBytes), formatSize(s.BudgetBytes), all.name(s.NodeID))
	to.printf("entries  %s in %s\n", withCommas(s.Entries), countOf(s.Maps, "map"))
}

func (c *cli) members([]string) error {
	all, err := c.fetchMembers()
	if err != nil {
		return err
	}
	return c.show(all, func(to printer) {
		if len(all.Members) == 0 && all.State != "" {
			to.printf("This node knows no members yet (state: %s).\n", all.State)
		} else {
			printMembers(to, all.Members)
		}
	})
}

func printMembers(to printer, all []openapi.Member) {
	printTable(to, "MEMBER|ROLE|SAFE TO STOP|LAG|LAST CONTACT|MEMORY|RELEASE|VERSION|PROBLEM", func(row func(...any)) {
		for _, m := range all {
			safe := "yes"
			if m.Error != "" {
				safe = "-"
			} else if !m.SafeToStop {
				safe = "no"
			}
			// Never print "now": the member may have died since its last response.
			lastContact := fmt.Sprint(time.Duration(max(math.Ceil(m.LastSeenAge), 1))*time.Second, " ago")
			lag := withCommas(m.LagEntries)
			if m.Error != "" && m.LagEntries == 0 {
				lag = "-" // unknown
			}
			role := m.Role
			if m.State != "" {
				role += " (" + m.State + ")"
			}
			row(m.Name, role, safe, lag, lastContact, formatSize(m.UsedBytes), m.Release, m.Version,
				cmp.Or(m.Error, m.StopBlocker))
		}
	})
}

type mapList struct {
	Maps []openapi.Map `json:"maps"`
}

// largestMaps returns all maps, largest first.
func (c *cli) largestMaps() (all mapList, err error) {
	err = c.fetch("/v1/maps", "maps", &all)
	slices.SortStableFunc(all.Maps, func(a, b openapi.Map) int { return cmp.Compare(b.Bytes, a.Bytes) })
	return all, err
}

func (c *cli) maps([]string) error {
	all, err := c.largestMaps()
	if err != nil {
		return err
	}
	return c.show(all, func(to printer) { printMaps(to, all.Maps) })
}

func printMaps(to printer, all []openapi.Map) {
	printTable(to, "MAP|KEY TYPE|ENTRIES|SIZE|EXPIRY|LIMIT|WHEN FULL|HIT RATIO|EVICTED|EXPIRED",
		func(row func(...any)) {
			for _, m := range all {
				name := cmp.Or(m.NameEscaped, m.Name, "(default)")
				ratio := "-"
				if m.Partitioned {
					name += " (partitioned)"
				}
				if m.Invalidation {
					name += " (invalidation)"
				}
				if reads := m.Hits + m.Misses; reads > 0 {
					ratio = fmt.Sprintf("%.1f %%", 100*float64(m.Hits)/float64(reads))
				}
				row(name, m.KeyType, withCommas(m.Entries), formatSize(m.Bytes), expiryOf(m), limitOf(m), m.Policy,
					ratio, withCommas(m.Evictions), withCommas(m.Expirations))
			}
		})
}

func expiryOf(m openapi.Map) string {
	var rules []string
	if m.TTL > 0 {
		rules = append(rules, (time.Duration(m.TTL) * time.Millisecond).String())
	}
	if m.MaxIdle > 0 {
		rules = append(rules, (time.Duration(m.MaxIdle)*time.Millisecond).String()+" idle")
	}
	return cmp.Or(strings.Join(rules, ", "), "none")
}

func limitOf(m openapi.Map) string {
	if m.Invalidation {
		return "per instance"
	}
	var limits []string
	if m.MaxEntries > 0 {
		limits = append(limits, withCommas(m.MaxEntries)+" entries")
	}
	if m.MaxBytes > 0 {
		limits = append(limits, formatSize(m.MaxBytes))
	}
	return cmp.Or(strings.Join(limits, ", "), "none")
}

func (c *cli) partitions([]string) error {
	var found struct {
		Partitions []openapi.Partition `json:"partitions"`
	}
	all, err := c.fetchMembers()
	if err == nil {
		err = c.fetch("/v1/partitions", "partitions", &found)
	}
	if err != nil {
		return err
	}
	return c.show(found, func(to printer) {
		printTable(to, "PARTITION|ENTRIES|SIZE|LEADER|REPLICAS|MEMBERS", func(row func(...any)) {
			for _, p := range found.Partitions {
				row(partitionCells(p, all)...)
			}
		})
	})
}

// partitionCells describes a partition. Without a leader, p is old, so the members tell which replicas are reachable.
func partitionCells(p openapi.Partition, all memberList) []any {
	isUnreachable := func(id string) bool {
		m := all.member(id)
		return m.NodeID == "" || m.Error != "" // a former member stays a holder until the partition has moved
	}
	live := slices.DeleteFunc(slices.Clone(p.Replicas), isUnreachable)
	holders := p.Holders
	if len(holders) == 0 { // a member of an earlier release
		holders = p.Replicas
	}
	var names []string
	for _, id := range holders {
		name := all.name(id)
		if isUnreachable(id) {
			name += "(unreachable)"
		}
		names = append(names, name)
	}
	var entries, size, leader string
	if len(p.Replicas) > 0 {
		entries = withCommas(p.Entries)
		size = formatSize(p.Bytes)
	}
	if !isUnreachable(p.Leader) {
		leader = all.name(p.Leader)
	}
	replicas := fmt.Sprint(len(live), " of ", max(p.DesiredReplicas, len(holders)))
	return []any{p.ID, entries, size, leader, replicas, strings.Join(names, " ")}
}

func (c *cli) events([]string) error {
	var recent struct {
		Events []openapi.Event `json:"events"`
		Next   string          `json:"next"`
	}
	s, all, err := c.fetchCluster()
	if err == nil {
		err = c.fetch("/v1/events", "events", &recent)
	}
	if err != nil {
		return err
	}
	first := max(0, len(recent.Events)-max(c.limit, 0))
	recent.Events = slices.DeleteFunc(recent.Events[first:],
		func(e openapi.Event) bool { return c.since != 0 && s.Time.Sub(e.Time) > c.since })
	if !c.follow {
		return c.show(recent, func(to printer) { printEvents(to, all, recent.Events...) })
	}
	show := func(e openapi.Event) error { return c.show(e, func(to printer) { printEvents(to, all, e) }) }
	for _, e := range recent.Events {
		err = cmp.Or(err, show(e))
	}
	for err == nil { // the server closes a stream after an hour
		err = c.followEvents(&recent.Next, show)
	}
	return err
}

func printEvents(to printer, all memberList, events ...openapi.Event) {
	for _, e := range events {
		var details []string
		for name, value := range e.Details {
			if name != "key" && name != "map" {
				value = transport.ReplaceNodeIDs(value, all.name)
			}
			details = append(details, name+"="+value)
		}
		slices.Sort(details)
		to.printf("%s  %-5s  %-12s  %s  %s  %s\n", e.Time.Local().Format(time.DateTime), e.Level,
			cmp.Or(all.name(e.NodeID), "-"), e.Name, transport.ReplaceNodeIDs(e.Text, all.name),
			strings.Join(details, " "))
	}
}

// followEvents shows events as they arrive, until the stream closes. It stores the last event ID in *after,
// so that the next call resumes there.
func (c *cli) followEvents(after *string, show func(openapi.Event) error) error {
	r := request{method: http.MethodGet, path: "/v1/events?after=" + *after, stream: true,
		header: map[string]string{"Accept": "text/event-stream"}}
	resp, err := c.send(r)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if !strings.HasPrefix(resp.Header.Get("Content-Type"), r.header["Accept"]) {
		return c.proxyError(r, resp)
	}
	lines := bufio.NewScanner(resp.Body)
	lines.Buffer(nil, 1<<20)
	received := false
	for lines.Scan() {
		received = true
		field, data, _ := strings.Cut(lines.Text(), ": ")
		switch field {
		case "id":
			*after = data
		case "data":
			var e openapi.Event
			if err := json.Unmarshal([]byte(data), &e); err != nil {
				continue
			}
			if err := show(e); err != nil {
				return err
			}
		}
	}
	if err := lines.Err(); err != nil || !received {
		return c.unreachableError(r, cmp.Or(err, io.EOF), true)
	}
	return nil
}

func (c *cli) doctor([]string) error {
	var found struct {
		Problems []openapi.Problem `json:"problems"`
	}
	all, err := c.fetchMembers()
	if err == nil {
		err = c.fetch("/v1/problems", "problems", &found)
	}
	if err == nil {
		err = c.show(found, func(to printer) { printProblems(to, all, found.Problems) })
	}
	if err != nil || len(found.Problems) == 0 {
		return err
	}
	c.stderr.printf("See docs/monitoring.md for each problem.\n")
	return exitError(exitUnhealthy)
}

func printProblems(to printer, all memberList, problems []openapi.Problem) {
	if len(problems) == 0 {
		to.printf("No problems found.\n")
	}
	for _, p := range problems {
		mark := "warning"
		if p.Severe {
			mark = "SEVERE"
		}
		to.printf("%-7s  %s", mark, p.Name)
		if p.NodeID != "" {
			to.printf(" on %s", all.name(p.NodeID))
		}
		to.printf("\n")
		for _, line := range wrap(p.Text, 90) {
			to.printf("         %s\n", line)
		}
	}
}
