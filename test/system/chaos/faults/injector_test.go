package faults

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo"
)

func TestShutdownFailsOnlyAfterWaitingForAFault(t *testing.T) {
	for name, c := range map[string]struct {
		err         error
		took        time.Duration
		duringFault bool
		want        bool
	}{
		"a timeout during a fault":  {context.DeadlineExceeded, 10 * time.Second, true, true},
		"a timeout without a fault": {context.DeadlineExceeded, 10 * time.Second, false, false},
		"a timeout that is early":   {context.DeadlineExceeded, 9 * time.Second, true, false},
		"another error":             {imdgo.ErrClosed, 10 * time.Second, true, false},
	} {
		got := mayTimeOut(c.err, c.took, c.duringFault)
		if got != c.want {
			t.Errorf("%s: excused is %v, want %v", name, got, c.want)
		}
	}
}

func TestMildFaultsExist(t *testing.T) {
	for name := range mildFaults {
		if !slices.ContainsFunc(all, func(f fault) bool { return f.name == name }) {
			t.Errorf("there is no fault %q", name)
		}
	}
}
