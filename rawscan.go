package imdgo

import (
	"bytes"
	"cmp"
	"context"
	"fmt"

	"github.com/inelpandzic/imdgo/forward"
	"github.com/inelpandzic/imdgo/internal/encoding/value"
	"github.com/inelpandzic/imdgo/internal/manage"
	"github.com/inelpandzic/imdgo/internal/raft/group"
)

// maxScanBytes is the size at which a page is full: that of its keys and its values, both stored
// and as JSON.
const maxScanBytes = 2 << 20

// Scan implements manage.Map.
func (m *rawMap) Scan(ctx context.Context, prefix, cursor string, limit int) ([]manage.Entry, string, error) {
	found, next, err := m.scan(ctx, prefix, cursor, limit)
	return found, next, wrap("scanning", m.name, err)
}

func (m *rawMap) scan(ctx context.Context, prefix, cursor string,
	limit int) (found []manage.Entry, next string, err error) {
	defer forward.Catch(m.cache.fail, &err)
	if limit < 1 || limit > manage.MaxScan {
		return nil, "", invalid("limit %d: it must be between 1 and %d", limit, manage.MaxScan)
	}
	at, err := parseCursor(cursor)
	if err := cmp.Or(err, m.cache.usable(ctx)); err != nil {
		return nil, "", err
	}
	shards, err := m.places.open(ctx)
	if err != nil {
		return nil, "", err
	}
	if at.partition >= len(shards) {
		return nil, "", invalid("the cursor names partition %d, but there are only %d partitions: begin again "+
			"without a cursor", at.partition, len(shards))
	}
	for size := 0; at.partition < len(shards); {
		if len(found) == limit || size > maxScanBytes {
			return found, at.String(), nil
		}
		page, err := shards[at.partition].group.Page(ctx, lookup(m.target, readSettings{}),
			group.Selection{From: at.Cursor, Prefix: prefix, Limit: limit - len(found)})
		if err != nil {
			return nil, "", err
		}
		for _, e := range page.Entries {
			entry := m.entry(value.KeyText(m.keys, e.Key),
				Entry[[]byte]{bytes.Clone(e.Bytes), Version(e.Version), m.cache.expiresAt(e.Deadline)})
			size += len(entry.Key) + len(entry.Stored) + len(entry.JSON)
			found = append(found, entry)
		}
		if at.Cursor = page.Next; !page.More {
			at = scanCursor{partition: at.partition + 1}
		}
	}
	return found, "", nil
}

// scanCursor is a position among the entries of a map.
type scanCursor struct {
	partition int // of a partitioned map
	group.Cursor
}

// String returns the cursor as text.
func (c scanCursor) String() string {
	return fmt.Sprintf("%d.%d.%d.%s", c.partition, c.Resets, c.After, c.Node)
}

func parseCursor(s string) (c scanCursor, err error) {
	_, _ = fmt.Sscanf(s, "%d.%d.%d.%s", &c.partition, &c.Resets, &c.After, &c.Node) // the comparison finds errors
	if s != "" && (c.partition < 0 || c.String() != s) {
		return scanCursor{}, invalid("%.80q is no cursor of Scan", s)
	}
	return c, nil
}
