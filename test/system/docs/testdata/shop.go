// Package price completes the README's example.
package price

import (
	"context"

	"github.com/inelpandzic/imdgo"
)

type Shop struct {
	cache       *imdgo.Cache
	prices      *imdgo.Map[string, int]
	queryPrice  func(context.Context, string) (int, error)
	updatePrice func(context.Context, string, int) error
}
