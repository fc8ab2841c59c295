package main

import (
	"context"

	"github.com/inelpandzic/imdgo"
)

// serviceRows returns the calls with which a service starts, and wraps its transactions. To build the program against a
// release without them, replace this file.
func serviceRows() []row {
	commit := write(func(f *fixture, m writable, keys []string) {
		check(f.cache().AroundCommit(ctx, func(ctx context.Context) error {
			for i := range keys {
				if err := m.Invalidate(ctx, keys[i:i+1]...); err != nil {
					return err
				}
			}
			return nil
		}))
	})
	empty := call{"Cache.AroundCommit, empty", stored, each(openCache, func(_ *fixture, c *imdgo.Cache, _ []string) {
		check(c.AroundCommit(ctx, func(context.Context) error { return nil }))
	}), floor{"context.WithCancel", plain(func(*fixture) {
		_, cancel := context.WithCancel(ctx)
		cancel()
	})}}
	wait := call{"Cache.WaitToServe", stored, each(openCache, func(_ *fixture, c *imdgo.Cache, _ []string) {
		check(c.WaitToServe(ctx))
	}), emptyRequest}
	invalidate := call{"Cache.AroundCommit, an Invalidate per key", consumed, commit, otterInvalidate[record]()}
	return group("service", oneAndThree,
		with([]call{empty, wait}, small),
		with([]call{invalidate}, small, smallBatch, largeBatch),
	)
}
