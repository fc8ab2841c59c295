package kv

import (
	"fmt"
	"runtime/debug"

	"github.com/inelpandzic/imdgo/internal/errs"
)

// CallUser calls a function of the user. Its panic belongs to the callers that wait for the function.
func CallUser[T any](f func() (T, error)) (result T, err error) {
	defer func() {
		if r := recover(); r != nil {
			panic(Panicked{r, debug.Stack()})
		}
	}()
	return f()
}

// Panicked carries a panic of a user's function to the waiting callers.
type Panicked struct {
	value any
	stack []byte
}

// Error implements error.
func (p Panicked) Error() string { return fmt.Sprintf("%v\n\nin the function:\n%s", p.value, p.stack) }

// Unwrap returns the value of the panic if it is an error.
func (p Panicked) Unwrap() error {
	err, _ := p.value.(error)
	return err
}

// ErrExit is the error of a function of the user that has not returned.
var ErrExit = errs.Invalidf("the function has ended its goroutine, for example with t.FailNow")
