package process

import "testing"

func TestCurrentUsage(t *testing.T) {
	u, err := CurrentUsage()
	if err != nil || u.CPU <= 0 || u.Heap <= 0 {
		t.Errorf("CurrentUsage() = %+v, %v; want positive CPU time and heap", u, err)
	}
	if sum := u.Add(u); sum.CPU != 2*u.CPU || sum.Heap != 2*u.Heap || sum.RSS != 2*u.RSS || sum.Mallocs != 2*u.Mallocs {
		t.Errorf("adding %+v to itself = %+v, want each field doubled", u, sum)
	}
}

func TestSharesOfMachineTime(t *testing.T) {
	earlier := parseMachineTimes("cpu  100 0 50 1000 10 0 5 0 0 0\ncpu0 1 2 3 4 5 6 7 8 0 0\n")
	later := parseMachineTimes("cpu  130 0 65 1140 20 0 8 2 0 0\n")
	if got := later.BusySince(earlier); got != 0.25 {
		t.Errorf("BusySince() = %v, want 0.25", got)
	}
	if got := later.StealSince(earlier); got != 0.01 {
		t.Errorf("StealSince() = %v, want 0.01", got)
	}
	if got := parseMachineTimes("").BusySince(MachineTimes{}); got != 0 {
		t.Errorf("BusySince() without times = %v, want 0", got)
	}
}
