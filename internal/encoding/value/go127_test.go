//go:build go1.27

package value_test

import (
	"encoding/json/jsontext"
	"testing"
	"uuid"
)

// status has only the method of encoding/json/v2.
type status int

func (status) MarshalJSONTo(e *jsontext.Encoder) error { return e.WriteToken(jsontext.String("paid")) }

func TestEncodeRejectsTypesOfGo127InAnAny(t *testing.T) {
	const reason = ": the value would return without its marshaling methods"
	rejectInAnyField[status](t, reason)
	rejectInAnyField[jsontext.Value](t, reason)
	rejectInAnyField[uuid.UUID](t, reason)
}

func TestTypesOfGo127RoundTrip(t *testing.T) {
	type order struct {
		ID     uuid.UUID
		Payer  *uuid.UUID
		Status status
		Lines  map[uuid.UUID]jsontext.Value
	}
	id := uuid.NewV7()
	checkRoundTrip(t, order{}, order{id, &id, 2, map[uuid.UUID]jsontext.Value{id: jsontext.Value(`{}`)}})
	roundTripKey(t, id, uuid.UUID{})
}
