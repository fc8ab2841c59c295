package guard

import (
	"errors"
	"fmt"
	"reflect"
)

// Error returns an error that has the text of err, and matches what err matches, but whose methods do not panic.
// If err has no text, as is usual for a nil pointer, the result matches nothing. Error returns nil if err is nil.
func Error(err error) (guarded error) {
	if err == nil {
		return nil
	}
	defer func() {
		if p := recover(); p != nil {
			guarded = fmt.Errorf("error of type %T panicked: %s", err, Sprint(p))
		}
	}()
	return &guardedError{err, err.Error()}
}

// guardedError has no Unwrap method, which would hand err to package errors.
type guardedError struct {
	err  error
	text string
}

func (e *guardedError) Error() string { return e.text }

func (e *guardedError) Is(target error) bool { return Is(e.err, target) }

func (e *guardedError) As(target any) bool {
	defer IgnorePanic()
	if !errors.As(e.err, target) {
		return false
	}
	found := reflect.ValueOf(reflect.ValueOf(target).Elem().Interface())
	return found.Kind() != reflect.Pointer || !found.IsNil()
}

// Is is like [errors.Is], but reports false if a method of err panics.
func Is(err, target error) bool {
	defer IgnorePanic()
	return errors.Is(err, target)
}

// Sprint formats v as package fmt does. That package recovers one panic, but not a second one while it prints
// the first.
func Sprint(v any) (text string) {
	defer func() {
		if recover() != nil {
			text = fmt.Sprintf("unprintable %T", v)
		}
	}()
	return fmt.Sprint(v)
}

// IgnorePanic makes a function that panics return its zero results. It must be deferred directly.
func IgnorePanic() { _ = recover() }

// Catch guards a call of the application's code, such as a resolver: it stores a panic in *err, and otherwise
// passes *err through [Error]. It must be deferred directly.
func Catch(what string, err *error) {
	if p := recover(); p != nil {
		*err = fmt.Errorf("%s panicked: %s", what, Sprint(p))
		return
	}
	*err = Error(*err)
}
