// Package sessionstore is an imdgo-backed store for github.com/alexedwards/scs, which shares
// sessions among all instances of a service. It is an example, meant to be copied into your
// program.
//
//	manager := scs.New()
//	manager.Store, err = sessionstore.New(cache, 64<<20)
package sessionstore

import (
	"context"
	"errors"
	"time"

	"github.com/inelpandzic/imdgo"
)

// Store implements scs.CtxStore and scs.IterableCtxStore. While the cluster has no quorum, its
// methods return errors, which scs passes to the session manager's ErrorFunc.
//
// Calls for one session ignore the cancellation of their request, so that a logout cannot be skipped.
// imdgo.WithTimeout limits them instead.
type Store struct {
	sessions *imdgo.Map[string, []byte]
}

// New returns a Store that keeps up to maxBytes of sessions in the map named "sessions".
//
// Sessions are never evicted; once the map is full, new ones fail with [imdgo.ErrFull]. A flood of
// visitors can therefore neither log users out nor crowd out the cache's other maps.
func New(cache *imdgo.Cache, maxBytes int64) (*Store, error) {
	// With WaitForAll, a login or a logout counts on every connected instance once it returns, and reads stay
	// local. With MaxStaleness, an isolated instance stops accepting sessions after a second.
	sessions, err := imdgo.OpenMap[string, []byte](cache, "sessions", imdgo.SchemaVersion(1),
		imdgo.WaitForAll(), imdgo.MaxStaleness(time.Second), imdgo.NoEviction, imdgo.MaxBytes(maxBytes))
	if err != nil {
		return nil, err
	}
	return &Store{sessions}, nil
}

// FindCtx returns the data of the session identified by token. If the session does not exist or has
// expired, found is false and err is nil.
func (s *Store) FindCtx(ctx context.Context, token string) (data []byte, found bool, err error) {
	entry, err := s.sessions.GetEntry(context.WithoutCancel(ctx), token)
	if errors.Is(err, imdgo.ErrNotFound) {
		return nil, false, nil
	}
	return entry.Value, err == nil, err
}

// CommitCtx stores the session's data until expiry. If expiry is not in the future, it deletes the
// session.
func (s *Store) CommitCtx(ctx context.Context, token string, data []byte, expiry time.Time) error {
	ttl := time.Until(expiry)
	if ttl <= 0 { // imdgo rejects a negative TTL, and 0 means no expiry
		return s.DeleteCtx(ctx, token)
	}
	return s.sessions.Set(context.WithoutCancel(ctx), token, data, imdgo.TTL(ttl))
}

// DeleteCtx deletes the session, if it exists.
func (s *Store) DeleteCtx(ctx context.Context, token string) error {
	return s.sessions.Delete(context.WithoutCancel(ctx), token)
}

// AllCtx returns the data of all sessions, keyed by token.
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

// Find calls [Store.FindCtx] with a background context. The scs interfaces require Find, Commit and
// Delete, but scs calls only their context-aware variants.
func (s *Store) Find(token string) (data []byte, found bool, err error) {
	return s.FindCtx(context.Background(), token)
}

// Commit calls [Store.CommitCtx] with a background context.
func (s *Store) Commit(token string, data []byte, expiry time.Time) error {
	return s.CommitCtx(context.Background(), token, data, expiry)
}

// Delete calls [Store.DeleteCtx] with a background context.
func (s *Store) Delete(token string) error {
	return s.DeleteCtx(context.Background(), token)
}
