package kv

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/kv/invalidation"
	"github.com/inelpandzic/imdgo/internal/relay"
)

// This file sends invalidations again, at the end of a scope or as repeats. Each takes its usual path, but leaves the
// slow part to a joint: an instance its wait for the cluster, and a client its request, which takes a connection.

// maxJointItems keeps a combined request well within the timeout of one call.
const maxJointItems = 1024

// A joint collects what several invalidations would each have waited for. It travels in their context.
type joint struct {
	waits    map[*Engine]*jointWait
	requests []relay.Request // of a client's consecutive invalidations of one map, or of tags
}

type jointKey struct{}

// withJoint returns a context with a new joint.
func withJoint(ctx context.Context) (context.Context, *joint) {
	j := &joint{waits: make(map[*Engine]*jointWait)}
	return context.WithValue(ctx, jointKey{}, j), j
}

// jointOf returns the joint of ctx, or nil.
func jointOf(ctx context.Context) *joint {
	j, _ := ctx.Value(jointKey{}).(*joint)
	return j
}

// addTicket adds a ticket of eng.
func (j *joint) addTicket(eng *Engine, t *invalidation.Ticket, everywhere bool) {
	if j.waits[eng] == nil {
		j.waits[eng] = new(jointWait)
	}
	w := j.waits[eng]
	w.tickets = append(w.tickets, t)
	w.everywhere = w.everywhere || everywhere
}

// addRequest adds r to an earlier request of its kind if one has room. An invalidation map sends both keys and tags.
func (j *joint) addRequest(r relay.Request) {
	i := slices.IndexFunc(j.requests, func(earlier relay.Request) bool {
		return earlier.Type == r.Type && len(earlier.Keys)+len(earlier.Tags) < maxJointItems
	})
	if i < 0 {
		j.requests = append(j.requests, r)
		return
	}
	earlier := &j.requests[i]
	earlier.Keys = append(earlier.Keys, r.Keys...)
	earlier.Tags = append(earlier.Tags, r.Tags...)
	earlier.All = earlier.All || r.All
}

// sendTogether sends removals in order, and returns the first error. An instance then waits once for all of them, until
// waiting is done.
func sendTogether(waiting context.Context, removals []removal) (err error) {
	if len(removals) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(waiting, invalidation.MaxWait) // for all calls of confirmMismatch
	defer cancel()
	ctx, j := withJoint(ctx)
	// A client waits for each request. After a timeout, it skips the others of that map, which could each take as long.
	hasTimedOut := make(map[target]bool)
	for i, r := range removals {
		err = cmp.Or(err, r.send(ctx))
		t := r.target()
		if i+1 < len(removals) && removals[i+1].target() == t {
			continue
		}
		for _, request := range j.requests {
			if hasTimedOut[t] {
				break
			}
			sendErr := r.sendRequest(request)
			hasTimedOut[t] = errors.Is(sendErr, context.DeadlineExceeded)
			err = cmp.Or(err, sendErr)
		}
		j.requests = nil
	}
	for eng, w := range j.waits {
		err = cmp.Or(err, eng.awaitJointly(waiting, *w))
	}
	return err
}

// A target identifies a map, or if m is nil, the tags of an engine.
type target struct {
	engine *Engine
	m      *Shared
}

func (r removal) target() target {
	if r.m == nil {
		return target{r.engine, nil}
	}
	return target{r.engine, r.m.Shared}
}

// sendRequest sends a client's request for the target of r.
func (r removal) sendRequest(request relay.Request) (err error) {
	defer errs.Catch(r.engine.Fail, &err)
	err = r.engine.sendRemoval(context.Background(), request)
	if r.m == nil {
		return errs.Wrap("invalidating tags", "", err)
	}
	return r.m.Wrap("invalidating entries", err)
}

func (eng *Engine) awaitJointly(ctx context.Context, w jointWait) (err error) {
	defer errs.Catch(eng.Fail, &err)
	_, err = eng.awaitTickets(ctx, w)
	return errs.Wrap("invalidating entries", "", err)
}
