package value

import (
	"fmt"
	"reflect"
)

// A Codec is a pair of the application's functions that encode and decode some types.
type Codec struct {
	Type      reflect.Type // the type of the functions' argument
	Marshal   func(pointer any) ([]byte, error)
	Unmarshal func(data []byte, pointer any) error
}

// matches reports whether the codec applies to a part of type t.
//
// An interface matches neither a pointer, nor a struct that may have its methods from an embedded field. The codec
// then applies to the target or to that field, so that it sees no nil, and the struct keeps its other fields.
func (c *Codec) matches(t reflect.Type) bool {
	if c.Type.Kind() != reflect.Interface {
		return c.Type == reflect.PointerTo(t)
	}
	isPromoted := c.Type.NumMethod() > 0 && isPromoted(t, c.Type)
	return t.Kind() != reflect.Pointer && !isPromoted && reflect.PointerTo(t).Implements(c.Type)
}

func (c *Codec) unmatchedError(t reflect.Type) error {
	if kind := c.Type.Kind(); kind != reflect.Pointer && kind != reflect.Interface {
		return fmt.Errorf("the Codec[%s] matches no part of %s: its functions must take a pointer or an interface",
			c.Type, t)
	}
	return fmt.Errorf("the Codec[%s] matches no part of %s; it does not look into an any, an unexported field, "+
		"or a part that has a marshaler or another codec", c.Type, t)
}
