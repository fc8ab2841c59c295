// Package sessionstore keeps the sessions of github.com/alexedwards/scs in imdgo, so that every
// instance of a service knows every session. Copy this file into your program.
//
//	manager := scs.New()
//	manager.Store, err = sessionstore.New(cache, 64<<20)
package sessionstore

import (
	"context"
	"errors"
	"time"

	"github.com/alexedwards/scs/v2"

	"github.com/inelpandzic/imdgo"
)

// Store implements [scs.CtxStore] and [scs.IterableCtxStore]. While the cluster has no majority,
// its methods fail, and scs calls the ErrorFunc of its SessionManager.
type Store struct {
	sessions *imdgo.Map[string, []byte]
}

var (
	_ scs.CtxStore         = (*Store)(nil)
	_ scs.IterableCtxStore = (*Store)(nil)
)

// New opens the map "sessions". If the sessions take maxBytes, new ones fail with [imdgo.ErrFull].
// So a flood of visitors ends no session, and leaves room for the other maps of the cache.
func New(cache *imdgo.Cache, maxBytes int64) (*Store, error) {
	// Linearizable costs a round trip per read. Without it, an instance could miss a login of a
	// millisecond ago, and an instance that is cut off would accept a session after its logout.
	sessions, err := imdgo.OpenMap[string, []byte](cache, "sessions",
		imdgo.Linearizable, imdgo.NoEviction, imdgo.MaxBytes(maxBytes))
	if err != nil {
		return nil, err
	}
	return &Store{sessions}, nil
}

// FindCtx returns the data of a session that has not expired.
func (s *Store) FindCtx(ctx context.Context, token string) (data []byte, found bool, err error) {
	entry, err := s.sessions.GetEntry(ctx, token)
	if errors.Is(err, imdgo.ErrNotFound) {
		return nil, false, nil
	}
	return entry.Value, err == nil, err
}

// CommitCtx stores a session until expiry.
func (s *Store) CommitCtx(ctx context.Context, token string, data []byte, expiry time.Time) error {
	ttl := time.Until(expiry)
	if ttl <= 0 { // imdgo refuses a negative TTL, and 0 means for ever
		return s.sessions.Delete(ctx, token)
	}
	return s.sessions.Set(ctx, token, data, imdgo.TTL(ttl))
}

// DeleteCtx removes a session, if it exists.
func (s *Store) DeleteCtx(ctx context.Context, token string) error {
	return s.sessions.Delete(ctx, token)
}

// AllCtx returns the data of all sessions by their tokens.
func (s *Store) AllCtx(ctx context.Context) (map[string][]byte, error) {
	all := make(map[string][]byte)
	for item, err := range s.sessions.Snapshot(ctx) {
		if err != nil {
			return nil, err
		}
		all[item.Key] = item.Value
	}
	return all, nil
}

// Find is FindCtx without a context. scs requires the three methods without one, but does not call
// them.
func (s *Store) Find(token string) (data []byte, found bool, err error) {
	return s.FindCtx(context.Background(), token)
}

// Commit is CommitCtx without a context.
func (s *Store) Commit(token string, data []byte, expiry time.Time) error {
	return s.CommitCtx(context.Background(), token, data, expiry)
}

// Delete is DeleteCtx without a context.
func (s *Store) Delete(token string) error {
	return s.DeleteCtx(context.Background(), token)
}
