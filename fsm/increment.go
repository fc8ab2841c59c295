package fsm

import (
	"errors"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/encoding/value"
)

// increment adds to an integer. The sum is returned in the result's Version field, so a duplicate request
// receives the original sum.
func (x *executor) increment(s *mapState, op *command.Op) command.Result {
	var old []byte
	if _, v := s.findLive(op.Key); v != nil {
		switch f := v.Format(); {
		case f.Conflicts(op.Format):
			return command.Result{Code: command.SchemaMismatch, Version: uint64(f.Schema())}
		case value.Encoding(f.Encoding()) == value.Raw:
			return command.Result{Code: command.NotInteger}
		}
		old, op.Tags = v.Bytes(), v.Tags()
	}
	encoded, sum, err := value.Integer(op.Integer).Add(x.buffer[:0], old, op.Delta)
	if x.buffer = encoded; errors.Is(err, value.ErrOverflow) {
		return command.Result{Code: command.Overflow}
	} else if err != nil {
		return command.Result{Code: command.NotInteger}
	}
	op.Value = encoded
	result := x.set(s, op)
	if result.Code == command.Applied {
		result.Version = sum
	}
	return result
}
