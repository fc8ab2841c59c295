package local

import (
	"errors"
	"fmt"
	"io"
	"runtime"
	"runtime/debug"

	"github.com/inelpandzic/imdgo/bench/internal/process"
)

// hotKeys is the number of keys in the hot-read workload.
const hotKeys = 512

// FillArgs requests a new cache of the given kind with the given number of entries.
type FillArgs struct {
	Kind    string
	Entries int
}

// FillResult holds the growth of the live heap and of the resident memory, in bytes. Log is the portion of the
// heap taken by imdgo's Raft log, whose size is independent of the number of entries.
type FillResult struct{ Heap, RSS, Log int64 }

// logSizer is implemented by caches that have a Raft log.
type logSizer interface{ LogBytes() int64 }

// A Host runs one cache in a child process. Its methods follow the rules of net/rpc. It is not safe for
// concurrent use.
type Host struct {
	cache    io.Closer
	call     func(keys []string) int // calls the cache once per key, and returns how many calls succeeded
	next     func() int              // draws the number of the next key
	baseline int64                   // live heap without the cache
}

// Close closes the cache.
func (h *Host) Close() error {
	if h.cache == nil {
		return nil
	}
	return h.cache.Close()
}

// Open creates the named kind of cache, and fills it for the hot-read workload.
func (h *Host) Open(name string, _ *struct{}) error {
	kind, ok := Find(name)
	if !ok {
		return fmt.Errorf("unknown cache %q", name)
	}
	if err := h.prepare(uniform(hotKeys)); err != nil {
		return err
	}
	cache, err := sessions.filled(kind.Sessions, hotKeys)
	if err != nil {
		return err
	}
	h.cache = cache
	h.call = func(keys []string) int { return cache.Read(keys, sessions.use) }
	return nil
}

// prepare sets the source of the keys, and records the heap that does not belong to the cache.
func (h *Host) prepare(next func() int) error {
	h.next = next
	process.HoldServiceHeap()
	usage, err := usageAfterGC()
	h.baseline = usage.Heap
	return err
}

// Fill measures the memory used by entries with 16-byte keys and 100-byte values.
func (*Host) Fill(args FillArgs, f *FillResult) error {
	kind, ok := Find(args.Kind)
	if !ok || kind.Bytes == nil {
		return fmt.Errorf("unknown cache %q", args.Kind)
	}
	before, err := usageAfterRelease()
	if err != nil {
		return err
	}
	var cache Cache[[]byte]
	if args.Kind == "imdgo" {
		cache, err = byteSlices.fullImdgo(args.Entries, 0)
	} else {
		cache, err = byteSlices.filled(kind.Bytes, args.Entries)
	}
	if err != nil {
		return err
	}
	after, err := usageAfterRelease()
	if err != nil {
		return errors.Join(err, cache.Close())
	}
	*f = FillResult{Heap: after.Heap - before.Heap, RSS: after.RSS - before.RSS}
	if l, ok := cache.(logSizer); ok {
		f.Log = l.LogBytes()
	}
	found := byteSlices.readAll(cache, args.Entries)
	if found != args.Entries {
		err = fmt.Errorf("%s kept only %d of %d entries", args.Kind, found, args.Entries)
	}
	return errors.Join(err, cache.Close())
}

// usageAfterGC returns the process's usage after a full garbage collection.
func usageAfterGC() (process.Usage, error) {
	runtime.GC()
	runtime.GC()
	return process.CurrentUsage()
}

// usageAfterRelease is like usageAfterGC, but also returns the freed memory to the operating system.
func usageAfterRelease() (process.Usage, error) {
	runtime.GC()
	debug.FreeOSMemory()
	return process.CurrentUsage()
}
