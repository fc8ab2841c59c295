package manage

import (
	"bytes"
	"cmp"
	"context"
	"fmt"

	"github.com/inelpandzic/imdgo/forward"
	"github.com/inelpandzic/imdgo/internal/encoding/value"
	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/raft/group"
)

// MaxScan is the maximum number of entries that one call of [Map.Scan] returns.
const MaxScan = 1000

// maxScanBytes is the size at which Scan ends a page. Each entry counts with its key, its stored value and
// its JSON value.
const maxScanBytes = 2 << 20

// Scan returns the next page of entries whose keys start with prefix, in no particular order, and the
// cursor for the following page. Pass "" as the first cursor. The scan is complete when the returned cursor
// is "". A page holds at most limit entries and about 1 MiB. It may be short, or even empty, although more
// entries follow.
//
// An entry that exists throughout the scan is returned at least once, and may be returned twice if a
// partition's replica moves. A replicated map is read from local memory, so its cursor is valid only on
// this node, and only until the node installs a snapshot; otherwise Scan returns ErrAborted. Entries that are added
// during the scan may be left out, so that it ends.
//
// In a map with Authoritative, Scan checks the freshness of this node, as Snapshot does.
func (m *Map) Scan(ctx context.Context, prefix, cursor string, limit int) ([]Entry, string, error) {
	found, next, err := m.scan(forward.WaitForLeader(ctx), prefix, cursor, limit)
	return found, next, m.kv.Wrap("scanning", err)
}

func (m *Map) scan(ctx context.Context, prefix, cursor string,
	limit int) (found []Entry, next string, err error) {
	defer errs.Catch(m.kv.Engine.Fail, &err)
	if limit < 1 || limit > MaxScan {
		return nil, "", errs.Invalidf("limit %d is not between 1 and %d", limit, MaxScan)
	}
	at, err := parseCursor(cursor)
	if err := cmp.Or(err, m.kv.Engine.CheckUsable(ctx)); err != nil {
		return nil, "", err
	}
	if err := m.kv.AwaitListing(ctx); err != nil {
		return nil, "", err
	}
	shards, err := m.kv.Shards(ctx)
	if err != nil {
		return nil, "", err
	}
	if at.partition >= len(shards) {
		return nil, "", errs.Invalidf("cursor refers to partition %d, but there are only %d; restart the scan",
			at.partition, len(shards))
	}
	for size := 0; at.partition < len(shards); {
		if len(found) == limit || size > maxScanBytes {
			return found, at.String(), nil
		}
		page, err := shards[at.partition].Page(ctx,
			group.PageRequest{From: at.Cursor, Prefix: prefix, Limit: limit - len(found)})
		if err != nil {
			return nil, "", err
		}
		for _, e := range page.Entries {
			got := m.newEntry(value.KeyText(m.keyKind, e.Key), bytes.Clone(e.Bytes), &e)
			size += len(got.Key) + len(got.Stored) + len(got.JSON)
			found = append(found, got)
		}
		at.Cursor = page.Next
		if !page.More {
			at = scanCursor{partition: at.partition + 1}
		}
	}
	return found, "", nil
}

// scanCursor is a position among the entries of a map.
type scanCursor struct {
	partition int // always 0 in a replicated map
	group.Cursor
}

const cursorFormat = "%d.%d.%d.%d.%s"

// String returns the cursor as text.
func (c scanCursor) String() string {
	return fmt.Sprintf(cursorFormat, c.partition, c.Resets, c.After, c.Until, c.Node)
}

func parseCursor(s string) (c scanCursor, err error) {
	_, _ = fmt.Sscanf(s, cursorFormat, &c.partition, &c.Resets, &c.After, &c.Until, &c.Node) // checked below
	if s != "" && (c.partition < 0 || c.String() != s) {
		return scanCursor{}, errs.Invalidf("malformed cursor %.80q", s)
	}
	return c, nil
}
