package loader

import "time"

// An allowance is the time that a request may still spend on waiting for responses of the cluster.
type allowance struct {
	left        time.Duration
	perResponse time.Duration // 0 once the request's lookup has timed out
}

// timeout returns how long to wait for the next response.
func (a *allowance) timeout() time.Duration { return max(0, min(a.left, a.perResponse)) }

// fetchTimeout returns how long to wait for responses that a fetch awaits, with timeouts of its own.
func (a *allowance) fetchTimeout() time.Duration {
	if a.timeout() == 0 {
		return 0
	}
	return a.left
}

// spend deducts the time since start, which may be in the future.
func (a *allowance) spend(start time.Time) { a.left -= max(0, time.Since(start)) }
