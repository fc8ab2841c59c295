package forward

import (
	"context"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/errs"
)

type optionalKey struct{}

// WithOptional returns a context that determines whether the operations of [Queue.Do] are optional; see
// [command.Batch]. An optional operation can fail with [errs.ErrSkipped]. The queue sends any number of them at
// once, so their callers must limit the bytes in flight.
func WithOptional(ctx context.Context, optional bool) context.Context {
	return context.WithValue(ctx, optionalKey{}, optional)
}

func isOptional(ctx context.Context) bool {
	optional, _ := ctx.Value(optionalKey{}).(bool)
	return optional
}

// skipOvertaken gives up the optional batches that later ones have overtaken so far that the window of sequence
// numbers is full. q.mu must be held.
func (q *Queue) skipOvertaken() {
	for len(q.batches) > 0 {
		b := q.batches[0]
		if !b.optional || q.nextSeq-b.first <= command.MaxWindow {
			return
		}
		b.err = errs.ErrSkipped
		q.drop(b)
		b.complete()
	}
}
