package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"time"

	_ "github.com/jackc/pgx/v5/stdlib"
	_ "modernc.org/sqlite"
)

// sqliteFile lets several processes share a file: readers do not block the writer, and writers wait for each other.
const sqliteFile = "file:catalog.db?_pragma=busy_timeout(10000)&_pragma=journal_mode(WAL)"

const schema = `
	CREATE TABLE IF NOT EXISTS products (
		id       TEXT PRIMARY KEY,
		name     TEXT NOT NULL,
		cents    BIGINT NOT NULL,
		revision BIGINT NOT NULL DEFAULT 1
	);
	INSERT INTO products (id, name, cents) VALUES ('tea', 'Darjeeling', 1290), ('coffee', 'Sidamo', 1450)
	ON CONFLICT DO NOTHING`

// openDatabase connects to PostgreSQL, or to SQLite if url is empty, and creates the table.
func openDatabase(ctx context.Context, url string) (*sql.DB, error) {
	driver := "pgx"
	if url == "" {
		driver = "sqlite"
		url = sqliteFile
	}
	db, err := sql.Open(driver, url)
	if err != nil {
		return nil, err
	}
	db.SetMaxOpenConns(10)
	db.SetMaxIdleConns(10)

	// If several instances create the table at the same time, all but one may fail.
	for range 10 {
		_, err = db.ExecContext(ctx, schema)
		if err == nil {
			return db, nil
		}
		time.Sleep(200 * time.Millisecond)
	}
	return nil, errors.Join(fmt.Errorf("creating the table: %w", err), db.Close())
}
