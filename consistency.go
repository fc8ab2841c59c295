package imdgo

import (
	"encoding/base64"
	"fmt"
	"strings"
	"time"

	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/kv"
	"github.com/inelpandzic/imdgo/internal/node"
	"github.com/inelpandzic/imdgo/internal/panics"
)

// Consistency is the guarantee that a read provides. It is a [ReadOption], and a [MapOption] that
// sets the default for GetEntry and Snapshot.
//
// A map's Consistency also applies to GetOrLoad and GetOrLoadMany, which load the value if they cannot
// provide it, and to Get, GetMany and TTL of a [PartitionedMap]. Get, GetMany and TTL of a [Map] always
// read local memory.
type Consistency uint8

// The consistency levels.
const (
	// Eventual reads see all of this node's writes, and the writes of other nodes that have been
	// replicated so far. On a [Map], they only access local memory, as Get does.
	Eventual Consistency = iota + 1
	// Linearizable reads see every write that was acknowledged, on any node, before the read
	// started. They take a round trip to a quorum, which concurrent reads share.
	Linearizable
)

func (c Consistency) applyRead(s *node.Guarantee) error {
	if c != Eventual && c != Linearizable {
		return errs.Invalidf("Consistency(%d): must be Eventual or Linearizable", uint8(c))
	}
	s.Linearizable = s.Linearizable || c == Linearizable
	return nil
}

func (c Consistency) applyMap(s *kv.MapOptions) error { return c.applyRead(&s.Read) }

// MaxStaleness bounds how stale a read may be. By default, the bound is a minute for GetOrLoad, and there is
// none for Get. With MaxStaleness(5*time.Second), a read misses at most the writes of the last 5 seconds. It
// is a [ReadOption], which must not be negative, and a [MapOption], which must be at least one second.
//
// If this node has been in contact with a quorum recently enough, a read of a [Map] is local. Otherwise, and
// always in a [PartitionedMap], it takes a round trip, like a [Linearizable] read, and returns [ErrStale] if
// no quorum responds in time.
//
// # As a map option
//
// No lookup returns an entry that was removed or replaced longer ago than the bound. Choose 3 s or more, so
// that an election causes no misses. While this node cannot prove that it is within the bound, as just after
// the map is opened:
//   - Get, GetMany and TTL of a Map miss, without waiting.
//   - GetOrLoad and GetOrLoadMany load the value, and use it for at most the bound.
//   - GetEntry, Snapshot, and Get, GetMany and TTL of a PartitionedMap wait for a quorum, as above.
//
// All, Len, Watch and GetEntry with [Eventual] ignore the bound.
//
// If an invalidation never reaches the cluster, GetOrLoad reloads within a minute, even if the bound is
// shorter. A longer bound replaces that minute, except for calls from a load function. Use one to avoid
// reloading values that are expensive or never change.
type MaxStaleness time.Duration

func (m MaxStaleness) applyRead(s *node.Guarantee) error {
	if m < 0 {
		return errs.Invalidf("MaxStaleness(%v): must not be negative", time.Duration(m))
	}
	if !s.Bounded || time.Duration(m) < s.Staleness {
		s.Bounded = true
		s.Staleness = time.Duration(m)
	}
	return nil
}

func (m MaxStaleness) applyMap(s *kv.MapOptions) error { return m.applyRead(&s.Read) }

// A Bookmark records a node's position in the log, for read-your-writes across nodes. Send it to a
// client with the response, and pass it to [After] in the client's next request, on any node. A
// read with the zero Bookmark does not wait.
//
// A bookmark is valid in one cluster. If that has since restarted empty or been recovered,
// a read with the bookmark returns [ErrInvalid], and the caller should discard it.
type Bookmark struct{ at node.Position }

// Bookmark returns a bookmark that covers everything this node has written or read so far. It does
// not contact other nodes.
func (c *Cache) Bookmark() Bookmark {
	defer panics.Catch(c.store.Fail)
	return Bookmark{c.node.Reads.Seen()}
}

// String encodes the bookmark for [ParseBookmark]. The result consists of letters, digits, hyphens
// and underscores, so it is safe in an HTTP header or a cookie. It is at most 40 bytes long, or 400
// if the cluster uses partitioned maps.
func (b Bookmark) String() string {
	text := fmt.Sprintf("%016x-%d", b.at.Cluster, b.at.Index)
	if b.at.Partitions != "" {
		text += "-" + base64.RawURLEncoding.EncodeToString([]byte(b.at.Partitions))
	}
	return text
}

// ParseBookmark decodes the result of [Bookmark.String]. For any other input, it returns
// [ErrInvalid].
func ParseBookmark(s string) (Bookmark, error) {
	var b Bookmark
	if len(s) > maxBookmark {
		return b, errs.Invalidf("bookmark is too long: %d bytes (max %d): %q…", len(s), maxBookmark, s[:40])
	}
	_, err := fmt.Sscanf(s, "%016x-%d", &b.at.Cluster, &b.at.Index)
	if err == nil {
		_, rest, _ := strings.Cut(s, "-")
		_, parts, _ := strings.Cut(rest, "-")
		var decoded []byte
		decoded, err = base64.RawURLEncoding.DecodeString(parts)
		b.at.Partitions = node.PartitionIndexes(decoded)
	}
	if err != nil || b.String() != s {
		return Bookmark{}, errs.Invalidf("%q is not a bookmark", strings.ToValidUTF8(s, "?"))
	}
	return b, nil
}

// After returns a [ReadOption] that makes a read wait until it can see everything that the bookmark covers.
// Pass it to [Map.GetEntry] to read a client's own writes on another node; see [Bookmark].
func After(b Bookmark) ReadOption { return after{b} }

// maxBookmark is the maximum length of an encoded bookmark: 16 digits, a hyphen, 20 digits, and the
// positions in 32 partitions.
const maxBookmark = 37 + 1 + (32*8*4+2)/3

type after struct{ Bookmark }

func (a after) applyRead(s *node.Guarantee) error {
	if a.Bookmark == (Bookmark{}) {
		return nil
	}
	if s.After != (node.Position{}) && s.After.Cluster != a.at.Cluster {
		return errs.Invalidf("bookmarks %v and %v belong to different clusters", Bookmark{s.After}, a.Bookmark)
	}
	s.After = node.Position{
		Cluster:    a.at.Cluster,
		Index:      max(s.After.Index, a.at.Index),
		Partitions: s.After.Partitions.Max(a.at.Partitions),
	}
	return nil
}
