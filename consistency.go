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

// Consistency is the guarantee that a read gives. If you pass it to [OpenMap], [Map.GetEntry] uses it
// by default.
type Consistency uint8

const (
	// Eventual means that a read looks only at this node's memory, as Get does. It sees everything
	// that this node has written, and everything that has arrived from other nodes.
	Eventual Consistency = iota + 1
	// Linearizable means that a read sees everything that was acknowledged on any node before the
	// read began. It takes a round trip to a majority of the voters. Reads that wait at the same
	// time share the round trip.
	Linearizable
)

func (c Consistency) applyRead(s *node.Guarantee) error {
	if c != Eventual && c != Linearizable {
		return errs.Invalidf("consistency %d: it must be Eventual or Linearizable", uint8(c))
	}
	s.Linearizable = s.Linearizable || c == Linearizable
	return nil
}

func (c Consistency) applyMap(s *kv.MapOptions) error { return c.applyRead(&s.Read) }

// MaxStaleness is the maximum age of the state that a read may see. With
// MaxStaleness(5*time.Second), a read misses at most the writes of the last 5 seconds. If you pass
// MaxStaleness to [OpenMap], [Map.GetEntry] uses it by default. Minimum: 0.
//
// If this node has heard from a majority of the voters recently enough, the read costs as much as a
// local one. Otherwise it takes a round trip, as with [Linearizable]. If the context ends before
// the node reaches a majority, the error is ErrStale.
type MaxStaleness time.Duration

func (m MaxStaleness) applyRead(s *node.Guarantee) error {
	if m < 0 {
		return errs.Invalidf("MaxStaleness(%v): it must not be negative", time.Duration(m))
	}
	if !s.Bounded || time.Duration(m) < s.Staleness {
		s.Bounded, s.Staleness = true, time.Duration(m)
	}
	return nil
}

func (m MaxStaleness) applyMap(s *kv.MapOptions) error { return m.applyRead(&s.Read) }

// Bookmark stands for everything that a node has seen at one moment. A read with [After] sees all of
// it, on every node. Send the token with the response to a user, and use it for the user's next
// request. A read with the zero Bookmark does not wait.
//
// A token belongs to one cluster. If a cluster has lost all entries and begins again, a read with
// an old token returns ErrInvalid. Drop the token then.
type Bookmark struct{ at node.Position }

// Bookmark returns a bookmark that covers everything this node has written or read so far. Pass the
// token to [After], and a read on another node sees at least that state. Bookmark does not contact
// other nodes.
func (c *Cache) Bookmark() Bookmark {
	defer panics.Catch(c.store.Fail)
	return Bookmark{c.store.Node.Reads.Seen()}
}

// String returns the token as text for [ParseBookmark]. The text has letters, digits, hyphens and
// underscores, so it fits into an HTTP header or a cookie. The text has at most 40 characters, or
// 400 if the cluster has partitioned maps.
func (t Bookmark) String() string {
	text := fmt.Sprintf("%016x-%d", t.at.Cluster, t.at.Index)
	if t.at.Parts != "" {
		text += "-" + base64.RawURLEncoding.EncodeToString([]byte(t.at.Parts))
	}
	return text
}

// ParseBookmark returns the token with this text. If the text is not from [Bookmark.String], the error
// is ErrInvalid.
func ParseBookmark(s string) (Bookmark, error) {
	var t Bookmark
	if len(s) > maxBookmark {
		return t, errs.Invalidf("token of %d bytes, the maximum is %d: %q…", len(s), maxBookmark, s[:40])
	}
	_, err := fmt.Sscanf(s, "%016x-%d", &t.at.Cluster, &t.at.Index)
	if _, rest, _ := strings.Cut(s, "-"); err == nil {
		_, parts, _ := strings.Cut(rest, "-")
		var b []byte
		b, err = base64.RawURLEncoding.DecodeString(parts)
		t.at.Parts = node.Parts(b)
	}
	if err != nil || t.String() != s {
		return Bookmark{}, errs.Invalidf("%q is not a token", strings.ToValidUTF8(s, "?"))
	}
	return t, nil
}

// After makes a read see everything that a token stands for. The read waits until this node has
// received it.
func After(t Bookmark) ReadOption { return after{t} }

// maxBookmark is the maximum length of a token: 16 digits, a hyphen, 20 digits, and the positions in
// 32 partitions.
const maxBookmark = 37 + 1 + (32*8*4+2)/3

type after struct{ Bookmark }

func (a after) applyRead(s *node.Guarantee) error {
	if a.Bookmark == (Bookmark{}) {
		return nil
	}
	if s.After != (node.Position{}) && s.After.Cluster != a.at.Cluster {
		return errs.Invalidf("the tokens %v and %v belong to different clusters", Bookmark{s.After}, a.Bookmark)
	}
	s.After = node.Position{
		Cluster: a.at.Cluster,
		Index:   max(s.After.Index, a.at.Index),
		Parts:   s.After.Parts.Max(a.at.Parts),
	}
	return nil
}
