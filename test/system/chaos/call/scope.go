package call

import "context"

// callerKey is the context key of the [Caller] that has opened a scope.
type callerKey struct{}

// aroundCommit calls req.Write in a scope. The error that req.Abort asks for is no failure of the call.
func (c *Caller) aroundCommit(ctx context.Context, req *Call) error {
	err := c.cache.AroundCommit(ctx, func(ctx context.Context) error {
		req.Write(context.WithValue(ctx, callerKey{}, c))
		if req.Abort {
			return errAborted
		}
		return nil
	})
	if err == errAborted { // errors.Is would hide a failed invalidation, whose error is joined with it
		return nil
	}
	return err
}

// owns reports whether c has opened a scope. In a simulation, the function of a scope outlives its process.
func (c *Caller) owns(scope context.Context) bool { return scope.Value(callerKey{}) == c }
