package status

import (
	"fmt"
	"slices"
	"strings"

	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/kv/registry"
	"github.com/inelpandzic/imdgo/internal/membership/health"
	"github.com/inelpandzic/imdgo/internal/status/catalog"
	"github.com/inelpandzic/imdgo/monitor"
)

// maxOptionProblems limits the number of problems that optionProblems returns, because one rollout can
// change the options of every map.
const maxOptionProblems = 8

// optionProblems returns a problem for each map whose options differ between reachable members.
func (s *Status) optionProblems(reachable []health.Row) (problems []monitor.Problem) {
	running := make(map[string]bool)
	for _, row := range reachable {
		running[row.NodeID] = true
	}
	for id, r := range s.node.MetadataState().Registry.Registrations() {
		if r.Declared.IsEmpty() {
			continue
		}
		if text := disagreements(r, running); text != "" {
			problems = append(problems, catalog.New("map_options_mismatch", "", fmt.Sprintf(
				"members open the map %q with different options: %s; finish the deployment, or pass the same "+
					"options on all members", id.Name, text)))
		}
	}
	slices.SortFunc(problems, func(a, b monitor.Problem) int { return strings.Compare(a.Text, b.Text) })
	return problems[:min(len(problems), maxOptionProblems)]
}

// disagreements describes each option on which the running members disagree, with two of the members as
// examples. It returns "" if they all agree.
func disagreements(r fsm.Registration, running map[string]bool) string {
	members := slices.DeleteFunc(slices.Clone(r.Registrants), func(p fsm.Registrant) bool { return !running[p.Member] })
	slices.SortFunc(members, func(a, b fsm.Registrant) int { return strings.Compare(a.Member, b.Member) })
	var texts []string
	for _, o := range r.Declared.List() {
		value := func(p fsm.Registrant) string { return registry.DescribeOption(p.Options, o.Field) }
		if i := slices.IndexFunc(members, func(p fsm.Registrant) bool { return value(p) != value(members[0]) }); i > 0 {
			texts = append(texts, fmt.Sprintf("%s on %s, but %s on %s (in effect: %s)",
				value(members[0]), members[0].Member, value(members[i]), members[i].Member,
				registry.DescribeOption(r.Declared, o.Field)))
		}
	}
	return strings.Join(texts, ", ")
}
