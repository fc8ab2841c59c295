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
