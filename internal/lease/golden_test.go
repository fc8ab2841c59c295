package lease

import (
	"fmt"
	"testing"

	"github.com/inelpandzic/imdgo/internal/testutil/golden"
)

func TestGoldenMessages(t *testing.T) {
	golden.Method(t, "lookup", methodLookup)
	golden.Method(t, "acquire-load", methodAcquireLoad)
	golden.Method(t, "renew-load", methodRenewLoad)
	golden.Method(t, "release-load", methodReleaseLoad)
	golden.Method(t, "acquire-update", methodAcquireUpdate)
	golden.Method(t, "release-update", methodReleaseUpdate)
	golden.Bytes(t, "numbers", fmt.Appendln(nil, Kind, Free, Claimed, Busy, Found, Absent))
}
