package postgresql

import (
	"context"
	"errors"
	"time"

	"github.com/inelpandzic/imdgo"
)

type Profile struct{ Name string }

type Database interface {
	Load(ctx context.Context, id string) (*Profile, error) // nil if there is no such profile
	Save(ctx context.Context, id string, p Profile) error
}

// Profiles reads and writes a row in the way that the README and the recipes show.
type Profiles struct {
	db     Database
	cache  *imdgo.Cache
	cached *imdgo.Map[string, *Profile]
}

func NewProfiles(cache *imdgo.Cache, db Database) (*Profiles, error) {
	cached, err := imdgo.OpenMap[string, *Profile](cache, "profiles", imdgo.MaxEntries(10_000), imdgo.TTL(time.Hour))
	if err != nil {
		return nil, err
	}
	return &Profiles{db, cache, cached}, nil
}

func (s *Profiles) Get(ctx context.Context, id string) (*Profile, error) {
	return s.cached.GetOrLoad(ctx, id, func(ctx context.Context, id string) (*Profile, error) {
		ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
		defer cancel()
		return s.db.Load(ctx, id)
	})
}

func (s *Profiles) Save(ctx context.Context, id string, p Profile) error {
	return s.cache.AroundCommit(ctx, func(ctx context.Context) error {
		return errors.Join(s.db.Save(ctx, id, p), s.cached.Invalidate(ctx, id))
	})
}
