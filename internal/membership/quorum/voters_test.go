package quorum

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/inelpandzic/imdgo/internal/transport"
)

// settle applies changes until there are none. It returns them as "+promoted" and "-demoted".
func settle(t *testing.T, policy VoterPolicy, members []Member) (changes []string) {
	t.Helper()
	for range 4 * len(members) {
		c := policy.Next(members)
		if c == (Change{}) {
			return changes
		}
		i := slices.IndexFunc(members, func(m Member) bool { return m.ID == c.Promote || m.ID == c.Demote })
		if members[i].IsVoter == (c.Promote != "") {
			t.Fatalf("%+v changes nothing in %+v", c, members)
		}
		members[i].IsVoter = c.Promote != ""
		if members[i].IsVoter {
			changes = append(changes, "+"+string(c.Promote))
		} else {
			changes = append(changes, "-"+string(c.Demote))
		}
	}
	t.Fatalf("voters never converge: %+v", members)
	return nil
}

func voters(members []Member) (ids []string) {
	for _, m := range members {
		if m.IsVoter {
			ids = append(ids, string(m.ID))
		}
	}
	return ids
}

// The voters must spread over all zones, although three members of zone a join first.
func TestVotersSpanAllZones(t *testing.T) {
	var members []Member
	for _, id := range []string{"a1", "a2", "a3", "b1", "b2", "c1", "c2"} {
		members = append(members, Member{ID: transport.NodeID(id), Zone: id[:1], MayVote: true, Available: true})
		settle(t, VoterPolicy{MaxVoters: 5, EnoughSeeds: 4}, members)
	}
	if zones := votersByZone(members); zones["a"] > 2 || zones["b"] > 2 || zones["c"] > 2 || len(voters(members)) != 5 {
		t.Errorf("voters per zone: %v, want at most two of five each", zones)
	}
	if zone, _ := Dominant(members); zone != "" {
		t.Errorf("zone %s has the majority", zone)
	}
}

func TestZoneWithHalfOfTheVotersIsDominant(t *testing.T) {
	for zones, want := range map[string]string{"abc": "", "aabbc": "", "aaabc": "a", "abbc": "b", "bbaa": "a",
		" aa": "a", "  a": ""} {
		var members []Member
		for _, z := range zones {
			members = append(members, Member{Zone: strings.TrimSpace(string(z)), IsVoter: true})
		}
		if got, _ := Dominant(members); got != want {
			t.Errorf("with voters in the zones %q, %q is dominant, want %q", zones, got, want)
		}
	}
}

func TestNonSeedsAreDemoted(t *testing.T) {
	members := []Member{
		{ID: "a", MayVote: true, Available: true, IsVoter: true},
		{ID: "b", MayVote: true, Available: true},
		{ID: "c", MayVote: true},
		{ID: "x", Available: true, IsVoter: true, IsLeader: true},
		{ID: "y", Available: true, IsVoter: true},
	}
	settle(t, VoterPolicy{MaxVoters: 5, EnoughSeeds: 2}, members)
	if got := voters(members); !slices.Equal(got, []string{"a", "b"}) {
		t.Errorf("voters = %v, want [a b]", got)
	}
}

// New pods must be promoted if the old pods leave before DNS publishes the new addresses.
func TestNewPodsVoteBeforeTheirAddressesAreKnown(t *testing.T) {
	members := []Member{
		{ID: "old", MayVote: true, Available: true, IsVoter: true},
		{ID: "new1", Available: true},
		{ID: "new2", Available: true},
		{ID: "new3", Available: true},
	}
	policy := VoterPolicy{MaxVoters: 5, EnoughSeeds: 2, MinVoters: 2}
	settle(t, policy, members)
	if got := voters(members); !slices.Equal(got, []string{"old", "new1"}) {
		t.Errorf("voters = %v, want [old new1]", got)
	}
	members[0] = Member{ID: "old"}
	settle(t, policy, members)
	if got := voters(members); !slices.Equal(got, []string{"new1", "new2"}) {
		t.Errorf("voters = %v, want [new1 new2]", got)
	}
}

func TestUnlistedMembersKeepThreeVotersAlive(t *testing.T) {
	policy := VoterPolicy{MaxVoters: 5, EnoughSeeds: 3, MinVoters: 3, Seeds: 3}
	for members, want := range map[string]string{
		"aV xU yU zU":         "+x +y",
		"aV bV cV xU":         "",
		"aVD bV cV xU yU":     "+x -a",
		"aVD bV cV d xU":      "+d -a",
		"aVD bV cV dV eV xU":  "",
		"aV bV c xVU":         "+c -x",
		"aVD xVU yVU zU":      "+z -a",
		"aVD bVD cV dV eV xU": "",
		"aVE bVE cV dV eV":    "-a -b",
		"aVD bVE cV dV eV":    "-b -a",
		"xVDU bVE cV dV eV":   "-b -x",
		"aV bV xVEU":          "-x",
		"aV bV xVDU":          "",
		"aV bV cVE":           "-c",
	} {
		if got := strings.Join(settle(t, policy, parseMembers(members)), " "); got != want {
			t.Errorf("%s: the changes are %q, want %q", members, got, want)
		}
	}
}

// A voter in another zone would be better, but the new pod is not a seed.
func TestNewPodsDoNotReplaceSeeds(t *testing.T) {
	members := []Member{
		{ID: "a", Zone: "1", MayVote: true, Available: true, IsVoter: true},
		{ID: "b", Zone: "1", MayVote: true, Available: true, IsVoter: true},
		{ID: "new", Zone: "2", Available: true},
	}
	settle(t, VoterPolicy{MaxVoters: 2, EnoughSeeds: 3, MinVoters: 3}, members)
	if got := voters(members); !slices.Equal(got, []string{"a", "b"}) {
		t.Errorf("voters = %v, want [a b]", got)
	}
}

func TestNoDemotionWhileAVoterIsUnresponsive(t *testing.T) {
	members := []Member{
		{ID: "a", MayVote: true, Available: true, IsVoter: true},
		{ID: "b", MayVote: true, IsVoter: true},
		{ID: "c", MayVote: true, Available: true, IsVoter: true},
	}
	if c := (VoterPolicy{MaxVoters: 1, EnoughSeeds: 2}).Next(members); c != (Change{}) {
		t.Errorf("Next = %+v, want no change", c)
	}
}

// parseMembers reads one word per member, whose first letter is its ID: "a" is a healthy seed, and
// the flags are V for a voter, D for dead, E for exited, S for silent or stopping, and U for not in the seeds.
func parseMembers(words string) (members []Member) {
	for word := range strings.FieldsSeq(words) {
		has := func(flags string) bool { return strings.ContainsAny(word, flags) }
		members = append(members,
			Member{ID: transport.NodeID(word[:1]), IsVoter: has("V"), Dead: has("DE"), Exited: has("E"),
				Available: !has("DES"), MayVote: !has("U")})
	}
	return members
}

func TestDeadVoterIsReplaced(t *testing.T) {
	for _, test := range []struct {
		name       string
		max, seeds int
		members    string
		changes    string // +promoted, -demoted
		replacing  string // the members for which Replaces is true at first
	}{
		{"promotion comes first", 3, 5, "aV bV cVD d e", "+d -c", "d e"},
		{"two dead voters", 5, 7, "aV bV cV dVD eVD f g", "+f -d +g -e", "f g"},
		{"one successor for two", 5, 7, "aV bV cV dVD eVD f", "+f -d", "f"},
		{"a stopping voter does not block", 5, 7, "aV bV cV dVS eVD f", "+f -e", "f"},
		{"a new leader finishes", 3, 5, "aV bV cVD dV e", "-c", "a b c d e"},
		{"no successor", 5, 3, "aV bV cV dV eVD", "", ""},
		{"not silent for long enough", 3, 5, "aV bV cVS d", "", ""},
		{"no successor outside the seeds", 3, 3, "aV bV cVD xU", "", ""},
		{"no successor that is silent", 3, 5, "aV bV cVD dS eD", "", ""},
		{"the surge pod has been promoted", 5, 3, "aVD bV cV dV", "-a", "a b c d"},
		{"the seeds need all four voters", 5, 4, "aVD bV cV dV", "", ""},
		{"a voter outside the seeds is no successor", 5, 3, "aVD bV cV xVU", "", ""},
	} {
		t.Run(test.name, func(t *testing.T) {
			policy := VoterPolicy{MaxVoters: test.max, EnoughSeeds: 2, Seeds: test.seeds}
			members := parseMembers(test.members)
			var replacing []string
			for _, m := range members {
				if policy.Replaces(members, m.ID) {
					replacing = append(replacing, string(m.ID))
				}
			}
			if got := strings.Join(replacing, " "); got != test.replacing {
				t.Errorf("Replaces is true for %q, want %q", got, test.replacing)
			}
			if got := strings.Join(settle(t, policy, members), " "); got != test.changes {
				t.Errorf("the changes are %q, want %q", got, test.changes)
			}
			for _, m := range members {
				if policy.Replaces(members, m.ID) {
					t.Errorf("%s still waits for a replacement after the last change", m.ID)
				}
			}
		})
	}
}

func TestSuccessorComesFromTheZoneOfTheDeadVoter(t *testing.T) {
	members := parseMembers("aV bV cVD d e")
	for i, zone := range "12313" {
		members[i].Zone = string(zone)
	}
	if c := (VoterPolicy{MaxVoters: 3, EnoughSeeds: 3, Seeds: 5}).Next(members); c.Promote != "e" {
		t.Errorf("the change is %+v, want the promotion of e", c)
	}
}

// For any set of members, the voters converge to the best spread over zones.
func TestVotersConverge(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	for range 5000 {
		policy := VoterPolicy{MaxVoters: 1 + r.IntN(6)}
		var members []Member
		seeds, zones := 0, make(map[string]int)
		for i := range 1 + r.IntN(9) {
			m := Member{
				ID:        transport.NodeID(fmt.Sprint(i)),
				Zone:      string(rune('a' + r.IntN(4))),
				IsVoter:   r.IntN(2) == 0,
				IsLeader:  i == 0,
				MayVote:   r.IntN(4) > 0,
				Available: true,
				LastIndex: r.Uint64N(3),
			}
			if m.MayVote {
				seeds++
				zones[m.Zone]++
			}
			members = append(members, m)
		}
		policy.EnoughSeeds = Majority(seeds)
		settle(t, policy, members)
		if seeds == 0 {
			continue
		}
		best := make(map[string]int) // voters per zone if each is placed in the emptiest zone
		for range min(seeds, policy.MaxVoters) {
			to := ""
			for z, n := range zones {
				if best[z] < n && (to == "" || best[z] < best[to]) {
					to = z
				}
			}
			best[to]++
		}
		largest := func(zones map[string]int) (n int) {
			for _, k := range zones {
				n = max(n, k)
			}
			return n
		}
		if got := votersByZone(members); len(voters(members)) != min(seeds, policy.MaxVoters) ||
			largest(got) > largest(best) {
			t.Fatalf("voters per zone are %v, but could be %v: %+v", got, best, members)
		}
	}
}
