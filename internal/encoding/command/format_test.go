package command

import (
	"testing"

	"github.com/inelpandzic/imdgo/internal/testutil/golden"
)

func TestGoldenFormatForNil(t *testing.T) {
	golden.Bytes(t, "format-for-nil", AppendFormat(nil, NewFormat(1).WithSchema(7).WithMark().ForNil()))
}

func TestCanRead(t *testing.T) {
	unversioned := NewFormat(2)
	v1 := unversioned.WithSchema(1)
	v2 := unversioned.WithSchema(2)
	for name, test := range map[string]struct {
		reader, stored Format
		want           bool
	}{
		"same version":                       {v1, v1, true},
		"another version":                    {v1, v2, false},
		"reader without a version":           {unversioned, v2, true},
		"value without a version":            {v1, unversioned, true},
		"both marked":                        {v1.WithMark(), v1.WithMark(), true},
		"both marked, with two versions":     {v1.WithMark(), v2.WithMark(), false},
		"marked value":                       {v1, v1.WithMark(), true},
		"marked reader":                      {v1.WithMark(), v1, false},
		"marked reader without a version":    {unversioned.WithMark(), v1, false},
		"marked reader, an operator's value": {v1.WithMark(), unversioned, false},
	} {
		if got := test.reader.CanRead(test.stored); got != test.want {
			t.Errorf("%s: CanRead = %t, want %t", name, got, test.want)
		}
	}
}
