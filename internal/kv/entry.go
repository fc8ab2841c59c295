package kv

import (
	"fmt"
	"math/bits"
	"strings"

	"github.com/cespare/xxhash/v2"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/encoding/value"
	"github.com/inelpandzic/imdgo/internal/errs"
)

// Key is an encoded key. It may alias a buffer that the caller reuses after its call, as the strings of some
// HTTP servers do, so code that retains a key must clone it.
type Key struct {
	Encoded string
	route   string // hashed to select the partition: the key's PartitionKey if it has one, otherwise Encoded
}

// clone returns a copy of k that shares no memory with the caller.
func (k Key) clone() Key {
	encoded := strings.Clone(k.Encoded)
	if k.route == k.Encoded {
		return Key{encoded, encoded}
	}
	return Key{encoded, strings.Clone(k.route)}
}

// ShardIndex returns the index of the key's shard among n.
func (k Key) ShardIndex(n int) int { return shardIndex(k.routeHash(), n) }

func (k Key) routeHash() uint64 { return xxhash.Sum64String(k.route) }

func shardIndex(routeHash uint64, n int) int {
	i, _ := bits.Mul64(routeHash, uint64(n))
	return int(i)
}

// IsTooLarge reports whether the key cannot be stored.
func (k Key) IsTooLarge() bool { return len(k.Encoded) > command.MaxKey }

// Check returns ErrTooLarge if the key cannot be stored.
func (k Key) Check() error {
	if k.IsTooLarge() {
		return fmt.Errorf("%w: key is %d bytes (max %d)", errs.ErrTooLarge, len(k.Encoded), command.MaxKey)
	}
	return nil
}

// keySize returns the maximum size of a key in an operation's key list, including its length prefix.
func keySize(key string) int { return len(key) + 3 }

// Value is the result of encoding a value. Bytes may alias the caller's value, so it must not be retained
// after the write that it was encoded for returns.
type Value struct {
	Bytes []byte
	Err   error
	TTL   command.PairTTL // the result of the map's TTLFunc; 0 if there is none or the write sets its own TTL

	Tags    command.Tags
	TagsErr error // set if the map's TagsFunc returned invalid tags
}

// CheckCount returns ErrTooLarge if one operation cannot hold n entries.
func CheckCount(n int) error {
	if n <= command.MaxElements {
		return nil
	}
	return fmt.Errorf("%w: operation has %d entries (max %d); split the entries into several calls",
		errs.ErrTooLarge, n, command.MaxElements)
}

// checkEntry returns an error if the key or the value cannot be stored.
func (m *Map) checkEntry(key Key, v Value) error {
	if err := key.Check(); err != nil {
		return err
	}
	return m.CheckValue(v)
}

// CheckValue returns an error if v could not be encoded, carries invalid tags, or exceeds the maximum size.
func (m *Map) CheckValue(v Value) error {
	limit := m.Engine.Config.MaxValue
	if _, ok := v.Err.(value.LimitError); ok {
		return fmt.Errorf("%w: %w (max %d); see WithMaxValueSize", errs.ErrTooLarge, v.Err, limit)
	}
	if v.Err != nil {
		return errs.Invalidf("%w", v.Err)
	}
	if len(v.Bytes) > limit {
		return fmt.Errorf("%w: value is %d bytes (max %d); see WithMaxValueSize", errs.ErrTooLarge,
			len(v.Bytes), limit)
	}
	return v.TagsErr
}
