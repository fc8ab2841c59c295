package fsm

import (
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
