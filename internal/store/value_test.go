package store

import (
	"bytes"
	"runtime"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
)

func TestBirthIsReconstructedAcrossWraparounds(t *testing.T) {
	const day = 24 * hour
	for _, born := range []int64{0, 1, hour, 1<<55 - 1, 1 << 55, command.MaxTime} {
		for _, age := range []int64{-49 * day, 0, 364 * day} {
			if late := time.Duration(BirthAt(born).Time(born+age) - born); late < 0 || late >= 1<<birthUnitBits {
				t.Errorf("born at %d, at the age of %v: the birth is %v late", born, time.Duration(age), late)
			}
		}
	}
}

// An entry that is too old for Time must not look as if it had yet to be written.
func TestPastTimeOfAVeryOldBirth(t *testing.T) {
	const born = 1 << birthUnitBits
	for _, age := range []int64{-maxBirthAhead, 0, 400 * 24 * hour} {
		if got := BirthAt(born).PastTime(born + age); got != born {
			t.Errorf("at the age of %v: got %d, want %d", time.Duration(age), got, born)
		}
	}
}

// The bytes of an empty value must point into their allocation. If they pointed past it, the garbage
// collector would report a bad pointer and crash the process.
func TestEmptyValuesSurviveTheGarbageCollector(t *testing.T) {
	var values [][]byte
	for range 20_000 {
		values = append(values, NewValue(Header{Version: 1, Expiry: 2}, nil, nil).Bytes())
	}
	runtime.GC()
	runtime.GC()
	for _, b := range values {
		if len(b) != 0 {
			t.Fatalf("got bytes %q, want none", b)
		}
	}
}

func TestValuesOfEveryLength(t *testing.T) {
	for n := range 300 {
		data := strings.Repeat("x", n)
		v := NewValue(Header{Version: 1, Expiry: 2}, []byte(data), nil)
		if string(v.Bytes()) != data || cap(v.Bytes()) != n || v.Version() != 1 || v.Expiry() != 2 {
			t.Fatalf("value of %d bytes does not round-trip: got %q with capacity %d", n, v.Bytes(), cap(v.Bytes()))
		}
	}
}

func TestValuesWithEveryNumberOfTags(t *testing.T) {
	var names []string
	h := Header{command.MaxVersion, 2, command.NewFormat(2).WithSchema(3).WithMark(), birthMask}
	for n := range command.MaxTags + 1 {
		tags := command.NewTags(names)
		v := NewValue(h, []byte("data"), tags)
		got := Header{v.Version(), v.Expiry(), v.Format(), v.Birth()}
		if got != h || string(v.Bytes()) != "data" || !bytes.Equal(v.Tags(), tags) {
			t.Fatalf("%d tags: got %+v, %q and %d tags", n, got, v.Bytes(), v.Tags().Len())
		}
		want := len("data")
		if n > 0 {
			want += len(command.AppendTags(nil, tags))
		}
		if v.StoredBytes() != want {
			t.Fatalf("value with %d tags takes %d bytes, want %d", n, v.StoredBytes(), want)
		}
		names = append(names, strconv.Itoa(n))
	}
}
