// Package cart declares the names that the recipe for an atomic update uses.
package cart

import "errors"

type Session struct{ Cart []string }

var (
	errLoggedOut = errors.New("logged out")
	errCartFull  = errors.New("the cart is full")
)
