package value_test

import (
	"encoding/json/jsontext"
	"testing"
	stduuid "uuid"
)

// status has only the method of encoding/json/v2.
type status int

func (status) MarshalJSONTo(e *jsontext.Encoder) error { return e.WriteToken(jsontext.String("paid")) }

func TestEncodeRejectsJSONv2AndUUIDInAnAny(t *testing.T) {
	const reason = ": the value would return without its marshaling methods"
	rejectInAnyField[status](t, reason)
	rejectInAnyField[jsontext.Value](t, reason)
	rejectInAnyField[stduuid.UUID](t, reason)
}

func TestJSONv2AndUUIDRoundTrip(t *testing.T) {
	type order struct {
		ID     stduuid.UUID
		Payer  *stduuid.UUID
		Status status
		Lines  map[stduuid.UUID]jsontext.Value
	}
	id := stduuid.NewV7()
	checkRoundTrip(t, order{}, order{id, &id, 2, map[stduuid.UUID]jsontext.Value{id: jsontext.Value(`{}`)}})
	roundTripKey(t, id, stduuid.UUID{})
}
