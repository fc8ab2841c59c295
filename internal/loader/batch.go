package loader

import (
	"github.com/inelpandzic/imdgo/internal/lease"
	"github.com/inelpandzic/imdgo/internal/node"
)

// A batch holds as many calls of one shard as fit into a lease request.
type batch struct {
	shard shard
	calls []*call
	lease leases // nil if the shard is unavailable or has no leader, or the values will be shadows
	hold  hold   // renews the leases while the calls are loading or storing; nil before that, or without lease

	loadEnd node.Moment // set when the values are stored

	hasShadows  bool // the keys hold entries of another running release, which the values will not replace
	awaitedTags bool // awaitHidden has already waited for pending tag invalidations
}

// newBatches divides the calls of a fetch into batches.
func (f *fetch) newBatches(calls []*call) (batches []*batch) {
	var leased, shadows []*call
	for _, c := range calls {
		if f.schema.IsContested(c.Entry) {
			shadows = append(shadows, c)
		} else {
			leased = append(leased, c)
		}
	}
	for _, calls := range split(leased) {
		batches = append(batches, &batch{shard: calls[0].shard, calls: calls})
	}
	for _, calls := range split(shadows) {
		batches = append(batches, &batch{shard: calls[0].shard, calls: calls, hasShadows: true})
	}
	return batches
}

func isEmpty(b *batch) bool { return len(b.calls) == 0 }

// callsIn returns the calls of all batches.
func callsIn(batches []*batch) (calls []*call) {
	for _, b := range batches {
		calls = append(calls, b.calls...)
	}
	return calls
}

// releaseLeases releases the leases of batches that will not load.
func releaseLeases(batches ...*batch) {
	for _, b := range batches {
		if b.lease != nil {
			b.lease.Release(keysOf(b.calls), nil)
		}
	}
}

// releaseHold releases the leases of a batch whose load has started; see [hold].
func (b *batch) releaseHold(absent []bool) {
	if b.hold != nil {
		b.hold.Release(absent)
	}
}

// routed is implemented by the types that embed a [hit].
type routed interface{ route() *hit }

func (h *hit) route() *hit { return h }

// split groups keys by shard, in batches that fit into one lease request.
func split[T routed](all []T) (batches [][]T) {
	var sizes []int // sizes[i] is the size of the keys and tags in batches[i], in bytes
	for _, item := range all {
		h := item.route()
		i := len(batches) - 1
		for i >= 0 && batches[i][0].route().shard != h.shard {
			i--
		}
		if i < 0 || len(batches[i]) == lease.MaxKeys || sizes[i] >= lease.MaxBytes {
			i = len(batches)
			batches = append(batches, nil)
			sizes = append(sizes, 0)
		}
		batches[i] = append(batches[i], item)
		sizes[i] += len(h.Key) + len(h.Tags)
	}
	return batches
}

// keysOf returns the encoded keys of a batch.
func keysOf[T routed](batch []T) []string {
	keys := make([]string, len(batch))
	for i, item := range batch {
		keys[i] = item.route().Key
	}
	return keys
}

// hitsOf returns the hits that the items embed.
func hitsOf[T routed](items []T) []*hit {
	hits := make([]*hit, len(items))
	for i, item := range items {
		hits[i] = item.route()
	}
	return hits
}
