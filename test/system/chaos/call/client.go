package call

import (
	"context"
	"slices"

	"github.com/inelpandzic/imdgo"
)

// doAsClient performs req as a command would: on a new cache in client mode, which it never closes.
func (c *Caller) doAsClient(ctx context.Context, req Call, res *Result) error {
	opts := append(slices.Clone(c.ClientOptions), imdgo.WithClientMode())
	cache, err := imdgo.New(opts...)
	if err != nil {
		return err
	}
	client := NewCaller(cache)
	client.Release = c.Release
	req.ClientMode = false
	return client.do(ctx, &req, res)
}
