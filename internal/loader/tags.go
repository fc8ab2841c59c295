package loader

import (
	"context"
	"slices"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/kv"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/raft/group"
)

// A load learns its tags only when it returns, so an invalidation cannot identify and stop the affected
// loads. The invalidation is recorded instead, and the record is checked whenever a loaded value is used:
// when it is written to the cache, when it is returned to a caller that joined the load, and when it is
// found in the node-local cache. Each Raft group records the invalidations that it applies, by version.
// This node also records those that it issues, by sequence number, because the groups may not have applied
// them yet.

// A tagCheck is a [kv.TagCheck] with its shard.
type tagCheck struct {
	hit // only the shard and the tags are set
	kv.TagCheck
}

// newTagCheck returns a check for checkTags. Until it has been made, it reports an invalidation at version 1.
func newTagCheck(s shard, tags command.Tags, since uint64) *tagCheck {
	return &tagCheck{hit{s, group.Entry{Tags: tags}}, kv.TagCheck{Tags: tags, Since: since, First: 1}}
}

// checkTags makes the checks of all shards concurrently.
func checkTags(ctx context.Context, timeout time.Duration, all []*tagCheck) {
	if len(all) == 0 {
		return
	}
	panics.ForEach(split(all), func(_ int, batch []*tagCheck) error {
		checks := make([]*kv.TagCheck, len(batch))
		for i, c := range batch {
			checks[i] = &c.TagCheck
		}
		batch[0].shard.CheckTags(ctx, timeout, checks)
		return nil
	})
}

// checkTags makes checks at the expense of r's allowance.
func (r *request) checkTags(all []*tagCheck) {
	if len(all) > 0 {
		defer r.allowance.spend(time.Now())
		checkTags(r.ctx, r.allowance.timeout(), all)
	}
}

// ForgetTags hides from later callers the values that carry one of the tags and whose load has already
// started.
func (g *Group) ForgetTags(tags command.Tags) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.local.InvalidateTags(tags, g.nextSequence())
}

// awaitHidden handles the keys for which the leader found an entry but this node's lookup did not, and
// returns the calls to load now. The lookup may have missed because a tag invalidation is pending on this
// node, and a value loaded before that invalidation is applied would be discarded. awaitHidden therefore
// waits for pending tag invalidations, once per batch, and then puts the calls back into the batch for
// another lease request.
func (f *fetch) awaitHidden(b *batch, calls []*call) []*call {
	isHidden := func(c *call) bool { return !c.Found() }
	if b.awaitedTags || !f.hasTags || !slices.ContainsFunc(calls, isHidden) {
		return calls
	}
	b.awaitedTags = true
	if !b.shard.AwaitTagRemovals(f.ctx, time.Now().Add(f.timeout)) {
		return calls
	}
	b.calls = append(b.calls, calls...)
	return nil
}

// withValidTags returns the calls whose loaded values were not invalidated by tag.
func (f *fetch) withValidTags(ctx context.Context, calls []*call) []*call {
	if !f.hasTags {
		return calls
	}
	checks := make([]*tagCheck, len(calls))
	for i, c := range calls {
		checks[i] = newTagCheck(c.shard, c.loaded.Tags, c.tagsVersion)
	}
	checkTags(ctx, f.maxResponseTimeout(), checks)
	var valid []*call
	for i, c := range calls {
		if checks[i].First == 0 {
			valid = append(valid, c)
		}
	}
	return valid
}

// checkJoined calls onLoaded with the results of loads that started before the request arrived, unless one of
// their tags was invalidated in between. It returns waiters to retry those. An invalidation after the request's
// arrival is concurrent with the request, so it causes no retry.
func (r *request) checkJoined(all []*waiter, onLoaded func(int, result)) (retry []*waiter) {
	if len(all) == 0 {
		return nil
	}
	checks := make(map[*waiter]*tagCheck)
	var needed []*tagCheck
	for _, j := range all {
		if j.version != 0 && j.version != j.call.tagsVersion { // equal versions: nothing was invalidated
			checks[j] = newTagCheck(j.shard, j.result.Tags, j.call.tagsVersion)
			needed = append(needed, checks[j])
		}
	}
	r.checkTags(needed)
	for _, j := range all {
		c := checks[j]
		issued := r.group.local.FirstInvalidation(j.result.Tags, j.sequence)
		appliedBefore := c != nil && c.First != 0 && c.First <= j.version
		issuedBefore := issued != 0 && issued <= r.sequence
		if appliedBefore || issuedBefore {
			retry = append(retry, j.retry(r.sequence))
		} else {
			r.counters.Shared.Add(1)
			onLoaded(j.index, j.result)
		}
	}
	return retry
}
