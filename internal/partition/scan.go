package partition

import (
	"context"
	"math"
	"slices"

	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/raft/group"
)

// Page returns one page of a map's entries from a replica. If the node that issued the cursor no longer holds
// a replica, or has installed a snapshot since, the scan restarts at the first entry.
func (p *Partition) Page(ctx context.Context, l group.ReadOptions, want group.PageRequest) (page group.Page,
	err error) {
	defer errs.Catch(p.owner.cfg.Fail, &err)
	ctx, cancel := p.owner.cfg.Metadata.Writes.WithTimeout(ctx)
	defer cancel()
	_, index := p.Seen()
	err = p.retry(ctx, false, func(ctx context.Context, attempts int) bool {
		// A cursor is valid only on the node that issued it, so retry that node a few times before
		// restarting the scan elsewhere. If a single late response restarted it, a scan over a busy network
		// might never finish.
		node := processID(want.From.Node)
		r := p.currentRow.Load()
		canContinue := want.From.After != 0 && r != nil && r.hasVoterOn(node.Node())
		if !canContinue || attempts > 2 {
			node = p.nodeFor(attempts)
			want.From = group.Cursor{Node: string(node)}
		}
		found := p.scan(ctx, node, scanRequest{p.index(), l, index, want})
		if found == nil {
			return false
		}
		page = *found
		page.Next.Node = want.From.Node
		return isValidPage(&page, want)
	})
	if err != nil {
		return group.Page{}, err
	}
	// Large values are not returned inline, so fetch them by key.
	for i, e := range page.Entries {
		if !e.Found() {
			page.Entries[i], err = p.Fetch(ctx, l, e.Key, index)
			if err != nil {
				return group.Page{}, err
			}
		}
	}
	page.Entries = slices.DeleteFunc(page.Entries, func(e group.Entry) bool { return !e.Found() })
	return page, nil
}

// scan requests a page from a node. It returns nil if the request fails.
func (p *Partition) scan(ctx context.Context, node processID, q scanRequest) *group.Page {
	m := p.owner.member.Load()
	if m == nil || node == "" {
		return nil
	}
	ctx, cancel := p.requestContext(ctx, node, callTimeout)
	defer cancel()
	r, _ := call(ctx, p.owner, m, node, methodScan, q) // the caller tries another node
	return r.Page
}

// isValidPage reports whether p is a valid response to want. In particular, the cursor must advance, or the
// scan would never finish.
func isValidPage(p *group.Page, want group.PageRequest) bool {
	inRange := uint(p.Len) <= math.MaxInt32 && len(p.Entries) <= want.Limit
	mustAdvance := p.More && want.Limit != 0 && p.Next.Resets == want.From.Resets
	return inRange && (!mustAdvance || p.Next.After > want.From.After)
}
