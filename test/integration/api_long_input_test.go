package integration

import (
	"strings"
	"testing"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/monitor"
)

func TestErrorsQuoteAtMostALineOfTheirInput(t *testing.T) {
	t.Parallel()
	file := strings.Repeat("not:a:name \n", 1000)
	c := newSingleNode(t)
	_, openErr := imdgo.OpenMap[string, int](c, file)
	failures := []error{openErr, c.Cluster().Drop(ctx, file), new(imdgo.EvictionPolicy).UnmarshalText([]byte(file)),
		new(monitor.Role).UnmarshalText([]byte(file))}
	for _, opt := range []imdgo.Option{imdgo.WithMembers(file), imdgo.WithClusterName(file), imdgo.WithZone(file),
		&imdgo.Config{LogLevel: file}} {
		_, err := imdgo.New(opt)
		failures = append(failures, err)
	}
	for _, err := range failures {
		wantErr(t, err, imdgo.ErrInvalid)
		if len(err.Error()) > 1000 {
			t.Errorf("got an error of %d bytes: %.200s", len(err.Error()), err)
		}
	}
}
