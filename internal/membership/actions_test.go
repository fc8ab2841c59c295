package membership

import (
	"context"
	"testing"

	"github.com/inelpandzic/imdgo/internal/membership/lifecycle"
	"github.com/inelpandzic/imdgo/internal/raft/group"
	"github.com/inelpandzic/imdgo/internal/transport"
)

func TestSilentAddressStaysListedForOneMorePoll(t *testing.T) {
	const addr = "b:6701"
	var (
		responded error
		silent    = context.DeadlineExceeded
		refused   = transport.ErrRefused
		foreign   = &foreignNodeError{addr: addr}
	)
	for _, test := range []struct {
		name       string
		polls      []error
		wantListed bool // after the last poll
	}{
		{"refused", []error{refused}, false},
		{"foreign", []error{foreign}, false},
		{"silent", []error{silent}, true},
		{"silent, then refused", []error{silent, refused}, true},
		{"silent, then refused twice", []error{silent, refused, refused}, false},
		{"silent, then foreign", []error{silent, foreign}, true},
		{"silent, then foreign twice", []error{silent, foreign, foreign}, false},
		{"silent, responded, then refused", []error{silent, responded, refused}, false},
	} {
		t.Run(test.name, func(t *testing.T) {
			d := &driver{local: &local{
				cfg:      Config{Settings: Settings{Members: []string{addr}}},
				policy:   lifecycle.Policy{Elastic: true},
				metadata: &group.Replica{Identity: new(group.Identity)},
			}}
			listed := false
			for _, err := range test.polls {
				listing := d.listing(pollResult{errors: map[string]error{addr: err}})
				_, listed = listing[addr]
			}
			if listed != test.wantListed {
				t.Errorf("address is listed: got %t, want %t", listed, test.wantListed)
			}
		})
	}
}
