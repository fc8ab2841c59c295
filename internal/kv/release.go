package kv

import (
	"context"
	"time"

	"github.com/inelpandzic/imdgo/internal/kv/release"
	"github.com/inelpandzic/imdgo/internal/wait"
)

// This file connects package release to the node.

const releaseCheckInterval = time.Second

// startWatchingReleases registers this process's release in the background, and then watches for the end of any.
func (eng *Engine) startWatchingReleases() {
	identify := release.Identify(eng.Config.DefaultTTL)
	watcher := release.NewWatcher(eng.node)
	eng.Go(func() {
		own, err := identify()
		if err != nil {
			eng.Log.Warn("cannot read the executable, so each restart counts as a new release, and causes reloads",
				"event", "executable_unreadable", "error", err)
		}
		eng.registry.Open(release.MapID, nil, own.Schemas()...)
		wait.Every(eng.closing, releaseCheckInterval, func(ctx context.Context) {
			ctx, cancel := eng.WithTimeout(ctx)
			defer cancel()
			if err := watcher.Check(ctx); err != nil {
				eng.Log.Debug("failed to check for the end of a release; retrying", "error", err)
			}
		})
	})
}

// Releases returns the names of the members' releases, by node ID. A member whose release is unknown is missing.
func (eng *Engine) Releases() map[string]string {
	names := make(map[string]string)
	for p, r := range release.Registered(eng.node.MetadataState().Registry) {
		names[p.Member] = r.String()
	}
	return names
}
