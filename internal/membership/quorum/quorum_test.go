package quorum

import "testing"

func TestMajority(t *testing.T) {
	for n, want := range map[int]int{1: 1, 2: 2, 3: 2, 4: 3, 5: 3} {
		if got := Majority(n); got != want {
			t.Errorf("Majority(%d) = %d, want %d", n, got, want)
		}
	}
}

func TestDecide(t *testing.T) {
	for _, test := range []struct {
		voters Voters
		want   Decision
	}{
		{Voters{All: 3, Lost: 1}, Wait},
		{Voters{All: 3, Unresponsive: 2}, Wait},
		{Voters{All: 2, Lost: 1}, Recover},
		{Voters{All: 4, Lost: 2}, Recover},
		{Voters{All: 3, Lost: 2}, Abandon},
		{Voters{All: 5, Lost: 3, Unresponsive: 1}, Abandon},
		{Voters{}, Wait},
	} {
		if got := test.voters.Decide(true); got != test.want {
			t.Errorf("%+v.Decide(true) = %d, want %d", test.voters, got, test.want)
		}
		if got := test.voters.Decide(false); got != Wait {
			t.Errorf("%+v.Decide(false) = %d, want Wait", test.voters, got)
		}
	}
}

func TestSameDeployment(t *testing.T) {
	abc := []string{"a", "b", "c"}
	for _, test := range []struct {
		other []string
		want  bool
	}{
		{abc, true},
		{[]string{"b", "c", "d"}, true},
		{[]string{"a"}, true},
		{[]string{"c", "d", "e"}, false},
		{[]string{"d"}, false},
		{nil, false},
	} {
		if SameDeployment(abc, test.other) != test.want || SameDeployment(test.other, abc) != test.want {
			t.Errorf("SameDeployment(%v, %v) is not %v in both argument orders", abc, test.other, test.want)
		}
	}
}
