package workload

import (
	"context"
	"fmt"
	"strings"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/test/system/chaos/call"
)

// VerifyErrors checks that no call has failed with an error that a fault cannot explain, and that the final calls have
// succeeded.
func (w *Recorder) VerifyErrors() *Violation { return checkErrors(w.run, w.events) }

func checkErrors(run *Run, calls []*Event) *Violation {
	for _, e := range calls {
		switch {
		case e.Result.Outcome <= call.Absent:
		case e.failedWith(imdgo.ErrFull) && storesValue(e) && e.Call.Map != call.Evictable:
		case e.Call.Timeout == finalTimeout:
			return violation(fmt.Sprintf("%v failed although all nodes were ready", e.Call.Kind), e)
		case !mayFail(run, e):
			return violation(fmt.Sprintf("%v failed with an unexpected error", e.Call.Kind), e)
		}
	}
	return nil
}

// storesValue reports whether a call is a write that may need memory.
func storesValue(e *Event) bool {
	switch e.Call.Kind {
	case call.Set, call.SetMany, call.SetIfAbsent, call.SetIfVersion, call.Update, call.Increment, call.Rewrite:
		return true
	}
	return false
}

// mayFail reports whether the error of a call is documented for a cluster with a fault.
func mayFail(run *Run, e *Event) bool {
	switch {
	case e.failedWith(imdgo.ErrClosed):
		return e.Result.Stopped
	case !run.InProcess && (e.Result.Stopped || e.Result.Outcome == call.Unknown): // a full disk, or no response
		return true
	case isInvalidation(e):
		return false
	case isLoad(e) && call.IsAside(e.Call.Map): // only the harness's own query can fail
		return e.failedWith(context.DeadlineExceeded)
	case isLoad(e):
		return e.failedWith(imdgo.ErrTimeout)
	case e.failedWith(imdgo.ErrStale):
		return e.Call.Bounded || strings.HasSuffix(e.Call.Map, call.BoundedRows)
	case e.failedWith(imdgo.ErrMapMismatch): // another release has written the entry
		isLookup := e.Call.Kind == call.Read || e.Call.Kind == call.Probe || e.Call.Kind == call.Rewrite
		return isLookup && call.CachesRows(e.Call.Map) && strings.Contains(e.Result.Error, "SchemaVersion")
	case e.failedWith(imdgo.ErrAborted):
		return e.Call.Kind == call.Snapshot
	case e.failedWith(imdgo.ErrInvalid): // the cluster of the bookmark has restarted empty, or was recovered
		isOtherCluster := e.Call.After != "" && call.ClusterOfBookmark(e.Call.After) != e.cluster()
		return isOtherCluster && run.Faults.worstEffect(period{0, e.To}) >= Disruption
	}
	return e.Result.Outcome == call.Unknown || e.failedWith(imdgo.ErrTimeout) || e.failedWith(imdgo.ErrNoLeader)
}

// failedWith is like errors.Is for the error of a call, of which only the text is recorded.
func (e *Event) failedWith(err error) bool { return strings.Contains(e.Result.Error, err.Error()) }
