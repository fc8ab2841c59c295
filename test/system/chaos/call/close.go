package call

import (
	"context"
	"errors"

	"github.com/inelpandzic/imdgo"
)

// Close closes a cache. A fault can keep a node from handing over its last copies, so Close
// ignores that error. The checkers judge the loss of entries.
func Close(cache *imdgo.Cache) error {
	if err := cache.Close(); !errors.Is(err, context.DeadlineExceeded) {
		return err
	}
	return nil
}
