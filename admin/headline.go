package admin

import (
	"cmp"
	"fmt"
	"regexp"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/inelpandzic/imdgo/internal/membership/discovery"
	"github.com/inelpandzic/imdgo/internal/status/catalog"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/monitor"
)

// problemTitle returns a problem's one-line title.
func problemTitle(p monitor.Problem, name func(id string) string) string {
	title := cmp.Or(catalog.Kinds[p.Name].Title, p.Name)
	if strings.Contains(title, "%s") {
		return fmt.Sprintf(title, cmp.Or(name(p.NodeID), "a member"))
	}
	return title
}

// headline summarizes the cluster's health in one sentence, with advice on what to do next.
func (h *handler) headline(leader string, members []monitor.Member,
	problems []monitor.Problem) (health, text, advice string) {
	name := displayNames(members)
	voters := 0
	unreachable := []string{}
	for _, m := range members {
		if m.Role != monitor.RoleNonVoter {
			voters++
			if m.Error != "" {
				unreachable = append(unreachable, name(m.NodeID))
			}
		}
	}
	reachable := voters - len(unreachable)
	for _, p := range problems {
		if catalog.SeverityOf(p) == catalog.Advisory {
			continue
		}
		health = "warning"
		text = problemTitle(p, name)
		advice = sentence(humanize(p.Text, name))
		if p.Severe {
			health = "critical"
		}
		switch p.Name {
		case "quorum_lost":
			text = fmt.Sprintf("Writes are failing: %d of %d voters are reachable, and %d are needed",
				reachable, voters, voters/2+1)
			advice = "Local reads work. After a minute, each instance reloads its values from the database. " +
				"Start any process that has exited. " +
				"If a missing member is still running, repair its network instead of restarting it."
		case "quorum_at_risk":
			verb := " is unreachable"
			if len(unreachable) > 1 {
				verb = " are unreachable"
			}
			text += ": " + strings.Join(unreachable, " and ") + verb
			advice = "Reads and writes work. If one more voter stops, writes fail."
		}
		return health, text, advice
	}
	if len(problems) > 0 {
		return "warning", problemTitle(problems[0], name),
			"Reads and writes work. " + sentence(humanize(problems[0].Text, name))
	}
	text, advice = h.stopAdvice(members, voters)
	return "ok", text, cmp.Or(advice, fmt.Sprintf("%s is the leader, and %d of %d voters are reachable.",
		name(leader), reachable, voters))
}

// stopAdvice says which members of a healthy cluster may stop. advice is empty if a crash does no harm either.
func (h *handler) stopAdvice(members []monitor.Member, voters int) (text, advice string) {
	name := displayNames(members)
	isDurable := true
	var blocked []string
	var blocker string
	for _, m := range members {
		isDurable = isDurable && m.Durable
		if m.StopBlocker != "" {
			blocked = append(blocked, name(m.NodeID))
			blocker = cmp.Or(blocker, m.StopBlocker)
		}
	}
	const (
		alone      = "Healthy. This is the only member"
		graceful   = "Healthy. Stop members gracefully, one at a time"
		thirdVoter = "writes fail until it is back. Add a third member to tolerate that."
	)
	doNotStop := "Healthy, but do not stop " + strings.Join(blocked, " or ")
	switch tolerance := h.faultTolerance(voters); {
	case len(members) == 1 && isDurable:
		return alone, "If this member stops, its entries stay in its data directory."
	case len(members) == 1:
		return alone, "If this member stops, its entries are lost, because it has no data directory."
	case voters == 2 && isDurable:
		return doNotStop, "If one of the two voters stops, even gracefully, " + thirdVoter
	case blocked != nil:
		return doNotStop, sentence(blocker)
	case voters == 2:
		return graceful, "If one of the two voters crashes, " + thirdVoter
	case tolerance < 1 && isDurable:
		return graceful, "If a member crashes, its partitions are unavailable until it is back. Their entries stay " +
			"in its data directory."
	case tolerance < 1:
		return graceful, "If a member crashes, its partitions lose their entries."
	case tolerance > 1:
		return fmt.Sprintf("Healthy. It is safe to stop any %d members", tolerance), ""
	}
	return "Healthy. It is safe to stop any one member", ""
}

// faultTolerance returns how many members of a healthy cluster can stop at the same time.
func (h *handler) faultTolerance(voters int) int {
	tolerance := (voters - 1) / 2
	for _, p := range h.cluster.Partitions() {
		tolerance = min(tolerance, len(p.Replicas)/2) // see placement.Survives
	}
	return tolerance
}

// dialErrorPrefix matches the prefix of a dial error, which repeats the member's address.
var dialErrorPrefix = regexp.MustCompile(
	`(?:calling \S+: )?the node cannot be reached: transport: dial \S+: (?:dial tcp \S+: (?:connect: )?)?`)

// humanize replaces member IDs with display names, and drops repeated addresses from dial errors.
func humanize(text string, name func(id string) string) string {
	return dialErrorPrefix.ReplaceAllString(transport.ReplaceNodeIDs(text, name), "the node cannot be reached: ")
}

// sentence capitalizes text and appends a period.
func sentence(text string) string {
	first, size := utf8.DecodeRuneInString(text)
	if size == 0 {
		return ""
	}
	return string(unicode.ToUpper(first)) + text[size:] + "."
}

// displayNames returns a function that maps member IDs to their short display names.
func displayNames(members []monitor.Member) func(id string) string {
	var ids []string
	for _, m := range members {
		ids = append(ids, m.NodeID)
	}
	return discovery.Names(ids)
}
