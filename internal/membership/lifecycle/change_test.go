package lifecycle

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
	"github.com/inelpandzic/imdgo/internal/transport"
)

// TestInterruptedChange covers what three nodes cannot reach in [TestModel]. The leader a changes the configuration,
// and any subset of the nodes receives that entry. c may win the next term, and reach another subset. Then at most half
// of the voters crash. The cluster must continue with all acknowledged writes.
func TestInterruptedChange(t *testing.T) {
	testtier.Standard(t)
	changes := map[string]func(w *world, l *node){
		"remove b":  func(w *world, l *node) { l.removeMember(w.node("b").ID) },
		"demote b":  func(w *world, l *node) { l.setVoters(without(l.log.voters, w.node("b").ID)) },
		"promote x": func(w *world, l *node) { l.setVoters(with(l.log.voters, w.node("x").ID)) },
	}
	setups := []string{"abc", "abc durable", "abcd", "abcde"} // the voters, and options
	for _, setup := range testtier.Pick(setups[:1], setups) {
		for name, change := range changes {
			t.Run(setup+", "+name, func(t *testing.T) {
				if name != "demote b" {
					testtier.Long(t)
				}
				t.Parallel()
				voters := strings.Fields(setup)[0]
				start := origin(t, fmt.Sprintf("new seeds=%s; cluster %sxy", setup, voters))
				start.observer = func(*node, any) {}
				for steps, w := range interruptions(start, voters, change) {
					if err := w.survivesCrashes(start.node("a").log.voters, w.node("a").log.voters); err != nil {
						t.Fatalf("%s; %v", steps, err)
					}
				}
			})
		}
	}
}

// interruptions returns the worlds in which a change has reached only some nodes, by their descriptions.
func interruptions(start *world, voters string, change func(*world, *node)) map[string]*world {
	worlds := make(map[string]*world)
	for _, first := range subsets(voters[1:] + "xy") {
		w := start.clone()
		a := w.node("a")
		w.reachingOnly(a, "a"+voters[len(voters)-len(voters)/2:], w.write) // a bare majority
		change(w, a)
		w.reachingOnly(a, "a"+first, w.replicate)
		for i := range w.nodes {
			n := &w.nodes[i]
			n.leader = ""
			if strings.Contains(first, n.ID.Name()) {
				n.log = a.log // Raft also sends a removed member its removal
			}
		}
		steps := fmt.Sprintf("the change reaches %q", first)
		worlds[steps] = w

		elected := w.clone()
		elected.campaign(elected.node("c"))
		if !elected.node("c").leads() {
			continue
		}
		for _, second := range subsets("bdxy") {
			w := elected.clone()
			w.reachingOnly(w.node("c"), "c"+second, w.write)
			worlds[fmt.Sprintf("%s; a write of c reaches %q", steps, second)] = w
		}
	}
	return worlds
}

// survivesCrashes tries every set of nodes that includes at most half of the voters before and after a change.
func (w *world) survivesCrashes(before, after []transport.NodeID) error {
	for _, crashed := range subsets(strings.Join(names(before), "") + "x") {
		excess := func(voters []transport.NodeID) int { // twice the number by which the crashed voters exceed half
			survives := func(name string) bool { return !strings.Contains(crashed, name) }
			return 2*len(slices.DeleteFunc(names(voters), survives)) - len(voters)
		}
		if excess(before) > 0 || excess(after) > 0 {
			continue
		}
		crashes := map[string]func(*world, *node){"restart": (*world).start}
		if w.node("a").durable {
			crashes["wipe"] = (*world).wipe
		}
		if excess(before) < 0 { // a recovery needs a majority of the seeds
			crashes["kill"] = (*world).kill
		}
		for verb, crash := range crashes {
			w, acknowledged := w.clone(), w.acknowledged
			for _, name := range letters(crashed) {
				crash(w, w.node(name))
			}
			if err := w.resumes(acknowledged); err != nil {
				return fmt.Errorf("%s %s: %w", verb, crashed, err)
			}
		}
	}
	return nil
}

// resumes waits until all running nodes follow one leader, which must have the given writes.
func (w *world) resumes(writes uint64) error {
	for range maxHealing / time.Second {
		w.run(time.Second)
		if done, err := w.hasResumed(w.node(w.node("y").leader.Name()), writes); done || err != nil {
			return err
		}
	}
	return errors.New("no progress")
}

// hasResumed reports whether all running nodes follow l. It returns an error if l then lacks one of the given writes,
// or if an invariant does not hold.
func (w *world) hasResumed(l *node, writes uint64) (bool, error) {
	if err := w.check(); err != nil {
		return false, err
	}
	if !l.leads() || slices.ContainsFunc(w.nodes, func(n node) bool {
		return n.running && (n.leader != l.ID || n.machine.Status().State != Active)
	}) {
		return false, nil
	}
	if lost := writes &^ l.log.writes; lost != 0 {
		return false, fmt.Errorf("the writes %v are lost", writeNumbers(lost))
	}
	return true, nil
}

// reachingOnly calls send while l can reach only the given nodes.
func (w *world) reachingOnly(l *node, to string, send func(*node) bool) {
	for _, n := range w.nodes {
		if !strings.Contains(to, n.ID.Name()) {
			w.cuts = with(w.cuts, cut{l.ID.Name(), n.ID.Name()})
		}
	}
	send(l)
	w.cuts = nil
}

func subsets(names string) []string {
	all := []string{""}
	for _, name := range letters(names) {
		for _, set := range all {
			all = append(all, set+name)
		}
	}
	return all
}
