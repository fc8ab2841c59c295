package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strconv"

	"github.com/inelpandzic/imdgo"
)

// runCommand changes a price in the database of a running service, and removes the old one from its instances.
func runCommand(ctx context.Context, db *sql.DB, args []string) error {
	if len(args) != 3 || args[0] != "set-price" {
		return errors.New("usage: catalog -members ADDRESSES set-price ID CENTS")
	}
	id := args[1]
	cents, err := strconv.ParseInt(args[2], 10, 64)
	if err != nil || cents < 0 {
		return fmt.Errorf("invalid price %q: want a number of cents, such as 890", args[2])
	}

	// A client opens no port and holds no entries, so it can run beside an instance.
	cache, err := newCache(imdgo.WithClientMode())
	if err != nil {
		return err
	}
	defer cache.Close()
	catalog, err := newCatalog(cache, db)
	if err != nil {
		return err
	}
	// Detect a wrong address or secret before the commit.
	if err := cache.WaitReady(ctx); err != nil {
		return fmt.Errorf("the price is unchanged: %w", err)
	}
	p, err := catalog.setPrice(ctx, id, cents)
	if errors.Is(err, sql.ErrNoRows) {
		return fmt.Errorf("there is no product %q", id)
	}
	if err != nil {
		return fmt.Errorf("instances may serve the old price until it expires, or you repeat the change: %w", err)
	}
	fmt.Printf("%s now costs %d cents.\n", p.Name, p.Cents)
	return nil
}
