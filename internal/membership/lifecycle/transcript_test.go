package lifecycle

import (
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo/internal/testutil/transcript"
	"github.com/inelpandzic/imdgo/internal/transport"
)

// TestTranscripts plays testdata/*.txt. The file testdata/README.md explains the commands.
func TestTranscripts(t *testing.T) {
	transcript.Run(t, func(t *testing.T) func(string, []string) []string { return newScript(t).do })
}

// TestTransitionsAreDocumented checks that the package comment lists exactly the transitions in the transcripts.
func TestTransitionsAreDocumented(t *testing.T) {
	seen, files := make(map[string]bool), 0
	transcript.Run(t, func(t *testing.T) func(string, []string) []string {
		s := newScript(t)
		s.transitions = seen
		files++
		return s.do
	})
	documented := documentedTransitions(t)
	for _, name := range slices.Sorted(maps.Keys(seen)) {
		if !documented[name] {
			t.Errorf("doc.go does not list the transition %s", name)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(documented)) {
		if !seen[name] {
			t.Errorf("none of %d transcripts shows the transition %s", files, name)
		}
	}
}

func transitionName(from, to any) string {
	return strings.ToLower(strings.ReplaceAll(fmt.Sprintf("%v->%v", from, to), " ", ""))
}

// documentedTransitions parses the table in the package comment, and the sentence below it.
func documentedTransitions(t *testing.T) map[string]bool {
	doc, err := os.ReadFile("doc.go")
	if err != nil {
		t.Fatal(err)
	}
	documented := make(map[string]bool)
	for _, row := range regexp.MustCompile(`(?m)^//\t([A-Z]\w+) +(\w+) `).FindAllStringSubmatch(string(doc), -1) {
		documented[transitionName(row[1], row[2])] = true
	}
	sentence := regexp.MustCompile(`// From ([^.]+), a node also moves ([^.]+)\.`).FindStringSubmatch(string(doc))
	if sentence == nil {
		t.Fatal("doc.go lacks the sentence below the table of transitions")
	}
	states := regexp.MustCompile(`[A-Z]\w+`)
	for _, from := range states.FindAllString(sentence[1], -1) {
		for _, to := range states.FindAllString(sentence[2], -1) {
			documented[transitionName(from, to)] = true
		}
	}
	return documented
}

// A script executes commands in a world, and describes their effects.
type script struct {
	*world
	t           *testing.T
	defaults    []string // the options of a node
	verbose     bool
	started     time.Time // when the command started
	effects     []string
	searching   map[string]string // each node's last [Searching]
	transitions map[string]bool
}

// turn is the time between two rounds of a node.
const turn = 250 * time.Millisecond

func newScript(t *testing.T) *script {
	return &script{t: t, searching: make(map[string]string), transitions: make(map[string]bool)}
}

func (s *script) do(verb string, args []string) []string {
	if verb == "new" {
		s.world = &world{now: time.Unix(1e9, 0), observer: s.record}
		s.defaults, s.verbose = args, false
		return nil
	}
	s.started, s.effects = s.now, nil
	args = append(args, "") // so that the first one is optional
	switch names := letters(args[0]); verb {
	case "verbose":
		s.verbose = true
	case "wait":
		for end := s.now.Add(s.duration(args[0])); s.now.Before(end); {
			s.run(turn)
		}
		s.summarize()
	case "skip":
		s.now = s.now.Add(s.duration(args[0]))
	case "dns":
		s.dns = names
	case "route":
		s.routes = with(s.routes, args[0]+args[1])
	case "cut":
		s.cuts = with(s.cuts, cut{args[0], args[1]})
	case "partition":
		s.partition(args[0], args[1])
	case "reject":
		s.reject(args[0], args[1])
	case "heal":
		s.heal()
		s.routes = nil
	case "cluster":
		for _, name := range names {
			s.doNode("start", name, args[1:])
		}
		duration := 5 * time.Second
		if slices.ContainsFunc(s.dns, func(name string) bool { return s.node(name) == nil }) {
			duration = admissionDelay + time.Second
		}
		for range duration / turn {
			s.run(turn)
		}
		s.write(s.node(s.node(names[0]).leader.Name()))
		s.effects = nil
		s.summarize()
	default:
		for _, name := range names {
			s.doNode(verb, name, args[1:])
		}
	}
	return s.effects
}

func (s *script) doNode(verb, name string, args []string) {
	if s.node(name) == nil {
		s.nodes = append(s.nodes, node{ID: transport.NewNodeID(name, 0), lastID: transport.Incarnation(name[0]) << 8})
	}
	switch n := s.node(name); verb {
	case "start", "restart":
		if n.options == nil || args[0] != "" {
			n.options = s.parseOptions(slices.Concat(s.defaults, args))
		}
		s.start(n)
	case "isolate":
		s.partition(name, "")
	case "kill":
		s.kill(n)
	case "wipe":
		s.wipe(n)
	case "set":
		n.faults = with(n.faults, fault(args[0]))
	case "unset":
		n.faults = without(n.faults, fault(args[0]))
	case "duplicate":
		n.duplicateSeen = s.now
	case "step":
		s.advance(n)
	case "round":
		s.finishRound(n)
	case "raft":
		s.runRaft(n)
	case "campaign":
		s.campaign(n)
	case "write":
		if !s.write(n) {
			s.record(n, note("fails to commit the write"))
		}
	case "remove":
		n.removeMember(s.node(args[0]).ID)
		s.replicate(n)
	case "promote":
		n.setVoters(with(n.log.voters, s.node(args[0]).ID))
		s.replicate(n)
	case "demote":
		n.setVoters(without(n.log.voters, s.node(args[0]).ID))
		s.replicate(n)
	case "evict":
		for _, name := range letters(args[0]) {
			n.removeMember(s.node(name).ID)
		}
		for _, name := range letters(args[0]) {
			s.node(name).log, s.node(name).leader = n.log, ""
		}
	case "recover":
		s.step(n, ForceRecovery{})
		if n.result != nil {
			s.finishRound(n)
		}
	case "explain":
		s.print(n, s.searching[name])
	default:
		s.t.Fatalf("unknown command %q", verb)
	}
}

func letters(s string) []string { return strings.Split(s, "") }

func (s *script) duration(text string) time.Duration {
	d, err := time.ParseDuration(text)
	if err != nil {
		s.t.Fatal(err)
	}
	return d
}

func (s *script) parseOptions(args []string) *options {
	o, seeds := &options{deadTimeout: 20 * time.Second}, SeedConfig{MaxVoters: 5, FixedAddress: true}
	for _, arg := range args {
		key, value, _ := strings.Cut(arg, "=")
		number, _ := strconv.Atoi(value)
		switch key {
		case "":
		case "seeds":
			o.seeds = letters(value)
		case "dns":
			o.seeds, o.dynamic, seeds.Quorum = append(o.seeds, "dns:"), true, number
		case "quorum":
			seeds.Quorum = number
		case "voters":
			seeds.MaxVoters = number
		case "dead":
			o.deadTimeout = s.duration(value)
		case "durable":
			o.durable = true
		default:
			s.t.Fatalf("unknown option %q", arg)
		}
	}
	seeds.Len, seeds.Dynamic = len(o.seeds), o.dynamic
	o.policy = NewPolicy(seeds)
	return o
}

// record describes the significant actions. In verbose mode, all transitions are significant.
func (s *script) record(n *node, event any) {
	switch e := event.(type) {
	case note:
		s.print(n, string(e))
	case Transition:
		s.transitions[transitionName(e.From, e.To)] = true
		aborts := e.From == Recovering && e.To != Stopped || e.To == Discovering
		if s.verbose && e.To != Stopped || aborts {
			s.print(n, fmt.Sprintf("%v -> %v: %s", e.From, e.To, e.Reason))
		}
	case Bootstrap:
		s.print(n, fmt.Sprintf("bootstraps %v with %s", n.cluster, members(e.Voters, e.NonVoters)))
	case Recover:
		s.print(n, fmt.Sprintf("recovers as %v with %s; survivors %v", e.Cluster, members(e.Voters, e.NonVoters),
			e.Survivors))
	case Restart:
		if _, loses := e.Reason.(LossError); loses {
			s.print(n, "restarts, and loses entries: "+e.Reason.Error())
		} else {
			s.print(n, "restarts: "+e.Reason.Error())
		}
	case RequestConsent:
		if len(e.To) > 0 {
			mode := [...]string{"a manual", "a clean", "a newest-log"}[e.Mode]
			s.print(n, fmt.Sprintf("requests the consent of %v to %s recovery", names(e.To), mode))
		}
	case Reply:
		if e.Err != nil {
			s.print(n, "rejects: "+e.Err.Error())
		}
	case Warn:
		s.print(n, "warns: "+e.Event)
	case Searching:
		s.searching[n.ID.Name()] = strings.TrimSuffix(e.Text+"; "+e.Advice, "; ")
	}
}

func members(voters, nonVoters []transport.NodeID) string {
	if len(nonVoters) == 0 {
		return fmt.Sprint("voters ", voters)
	}
	return fmt.Sprint("voters ", voters, " and non-voters ", nonVoters)
}

// padding matches what is left out of identifiers: a/0000000000006102 is printed as a2.
var padding = regexp.MustCompile(`/0{12}\w\w0?|\b0{13}`)

// print adds an effect, unless the command has had the same one before.
func (s *script) print(n *node, text string) {
	text = padding.ReplaceAllString(string(n.ID)+" "+text, "")
	if slices.ContainsFunc(s.effects, func(e string) bool { return strings.HasSuffix(e, text) }) {
		return
	}
	if elapsed := s.now.Sub(s.started); elapsed > 0 {
		text = fmt.Sprintf("%5.2fs %s", elapsed.Seconds(), text)
	}
	s.effects = append(s.effects, text)
}

// summarize adds one line for each group of running nodes that are in the same condition.
func (s *script) summarize() {
	var conditions []string
	groups := make(map[string][]transport.NodeID)
	for _, n := range s.nodes {
		c := n.machine.Status().State.String()
		if n.cluster != 0 {
			c += fmt.Sprintf(" in %v, voters %v, writes %v", n.cluster, n.log.voters, writeNumbers(n.log.writes))
		}
		if n.running {
			groups[c] = append(groups[c], n.ID)
			if len(groups[c]) == 1 {
				conditions = append(conditions, c)
			}
		}
	}
	for _, c := range conditions {
		s.effects = append(s.effects, padding.ReplaceAllString(fmt.Sprint("= ", groups[c], " ", c), ""))
	}
}

func writeNumbers(writes uint64) (numbers []int) {
	for i := range 64 {
		if writes&(1<<i) != 0 {
			numbers = append(numbers, i+1)
		}
	}
	return numbers
}
