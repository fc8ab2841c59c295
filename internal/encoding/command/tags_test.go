package command

import (
	"bytes"
	"encoding/binary"
	"errors"
	"math"
	"strconv"
	"testing"

	"github.com/inelpandzic/imdgo/internal/encoding/codec"
)

func numberedTags(n int) Tags {
	names := make([]string, n)
	for i := range names {
		names[i] = strconv.Itoa(i)
	}
	return NewTags(names)
}

func TestTagsRoundTrip(t *testing.T) {
	for _, n := range []int{0, 1, 127, 128, 256, MaxTags} {
		want := numberedTags(n)
		r := codec.Reader{Rest: AppendTags(nil, want)}
		got := ReadTags(&r)
		if err := r.End(); err != nil || !bytes.Equal(got, want) {
			t.Errorf("%d tags: got %d and error %v", n, got.Len(), err)
		}
	}
}

func TestInvalidTagsAreMalformed(t *testing.T) {
	for name, input := range map[string][]byte{
		"too many":          AppendTags(nil, numberedTags(MaxTags+1)),
		"truncated":         AppendTags(nil, numberedTags(MaxTags))[:MaxTags*TagSize],
		"repeated":          AppendTags(nil, bytes.Repeat(numberedTags(1), 2)),
		"overflowing count": binary.AppendUvarint(nil, math.MaxUint64/TagSize+1),
	} {
		r := codec.Reader{Rest: input}
		ReadTags(&r)
		if !errors.Is(r.Err, ErrMalformed) {
			t.Errorf("%s: got error %v, want ErrMalformed", name, r.Err)
		}
	}
}

func TestTagHashIsTruncatedSHA256(t *testing.T) {
	const want uint64 = 0xba7816bf8f01cfea // the first example of FIPS 180-2
	if got := HashTag("abc"); got != want {
		t.Errorf("HashTag() = %#x, want %#x", got, want)
	}
}
