package integration

import (
	"encoding/json"
	"errors"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/contrib/cachestore"
	"github.com/inelpandzic/imdgo/contrib/sessionstore"
)

// An optionEffect is what a map option does in one kind of map or store.
type optionEffect int

const (
	invalid  optionEffect = iota // opening returns ErrInvalid
	works                        // the option has its documented effect
	harmless                     // it changes nothing, because the map behaves that way in any case
)

// optionEffects has a column for each of: Map, Map of any, Map with Authoritative, PartitionedMap, InvalidationMap,
// cachestore and sessionstore.
var optionEffects = map[string][7]optionEffect{
	"TTL":           {works, works, works, works, works, works, invalid},
	"TTLFunc":       {works, works, works, works, works, invalid, invalid},
	"MaxIdle":       {works, works, works, works, invalid, invalid, invalid},
	"RefreshAfter":  {works, works, invalid, works, works, works, invalid},
	"MaxEntries":    {works, works, works, works, works, works, works},
	"MaxBytes":      {works, works, works, works, invalid, works, works},
	"S3FIFO":        {works, works, invalid, works, invalid, works, invalid},
	"LRU":           {works, works, invalid, works, invalid, works, invalid},
	"NoEviction":    {works, works, harmless, works, invalid, works, harmless},
	"SchemaVersion": {works, invalid, works, works, invalid, works, works},
	"Codec":         {works, works, works, works, invalid, works, works},
	"CopyOnRead":    {works, works, works, works, invalid, harmless, harmless},
	"TagsFunc":      {works, works, works, works, works, works, works},
	"WaitForAll":    {works, works, harmless, invalid, invalid, harmless, harmless},
	"Eventual":      {harmless, harmless, works, harmless, invalid, harmless, works},
	"Linearizable":  {works, works, works, works, invalid, works, works},
	"MaxStaleness":  {works, works, works, works, works, works, works},
	"Authoritative": {works, works, harmless, works, invalid, works, harmless},
}

// allMapOptions returns each option for values of type V, after any other that it needs.
func allMapOptions[V any]() map[string][]imdgo.MapOption {
	return map[string][]imdgo.MapOption{
		"TTL":           {imdgo.TTL(time.Hour)},
		"TTLFunc":       {imdgo.TTLFunc(func(string, V) time.Duration { return time.Hour })},
		"MaxIdle":       {imdgo.MaxIdle(time.Hour)},
		"RefreshAfter":  {imdgo.TTL(time.Hour), imdgo.RefreshAfter(time.Minute)},
		"MaxEntries":    {imdgo.MaxEntries(1000)},
		"MaxBytes":      {imdgo.MaxBytes(1 << 20)},
		"S3FIFO":        {imdgo.S3FIFO},
		"LRU":           {imdgo.LRU},
		"NoEviction":    {imdgo.NoEviction},
		"SchemaVersion": {imdgo.SchemaVersion(2)},
		"Codec":         {imdgo.Codec(json.Marshal, json.Unmarshal)},
		"CopyOnRead":    {imdgo.CopyOnRead()},
		"TagsFunc":      {imdgo.TagsFunc(func(string, V) []string { return nil })},
		"WaitForAll":    {imdgo.WaitForAll()},
		"Eventual":      {imdgo.Eventual},
		"Linearizable":  {imdgo.Linearizable},
		"MaxStaleness":  {imdgo.MaxStaleness(time.Minute)},
		"Authoritative": {imdgo.Authoritative()},
	}
}

// tryOptions opens a map with each option, and compares the errors with a column of optionEffects.
func tryOptions[V, M any](t *testing.T, column int, kind string,
	open func(*imdgo.Cache, string, ...imdgo.MapOption) (M, error), always ...imdgo.MapOption) {
	cache := newSingleNode(t)
	for name, opts := range allMapOptions[V]() {
		var want error
		if optionEffects[name][column] == invalid {
			want = imdgo.ErrInvalid
		}
		if _, err := open(cache, name, append(opts, always...)...); !errors.Is(err, want) {
			t.Errorf("%s in %s: got the error %v, want %v", name, kind, err, want)
		}
	}
}

// An option that is silently ignored could never become an error without breaking programs.
func TestEveryMapOptionWorksOrIsInvalid(t *testing.T) {
	t.Parallel()
	tryOptions[record](t, 0, "a Map", imdgo.OpenMap[string, record])
	tryOptions[any](t, 1, "a Map of any", imdgo.OpenMap[string, any])
	tryOptions[record](t, 2, "a Map with Authoritative", imdgo.OpenMap[string, record], imdgo.Authoritative())
	tryOptions[int](t, 3, "a PartitionedMap", imdgo.OpenPartitionedMap[string, int])
	tryOptions[int](t, 4, "an InvalidationMap", imdgo.OpenInvalidationMap[string, int])
	tryOptions[[]byte](t, 5, "a cachestore", cachestore.New)
	tryOptions[[]byte](t, 6, "a sessionstore", sessionstore.New)
}
