// Package snippets declares the names that the pages use without declaring them.
package snippets

import (
	"context"
	"iter"
	"net/http"
	"sync"
	"testing"
	"time"

	"github.com/alexedwards/scs/v2"
	"github.com/dgraph-io/ristretto/v2"
	"github.com/golang/groupcache"
	"github.com/golang/protobuf/proto"
	lru "github.com/hashicorp/golang-lru/v2"
	"github.com/hashicorp/golang-lru/v2/expirable"
	"github.com/jellydator/ttlcache/v3"
	"github.com/maypok86/otter/v2"
	gocache "github.com/patrickmn/go-cache"
	"github.com/redis/go-redis/v9"
	"github.com/redis/rueidis"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/contrib/cachestore"
)

type (
	// The pages call their values by different names, and all pass them to load.
	User    = []byte
	Product = []byte
	Profile struct{ Name string }
	Page    struct{ ProductIDs []string }
	Session struct {
		User string
		Cart []string
	}
)

// The reader's program.
var (
	t   *testing.T
	ctx context.Context
	ok  bool

	id, key, dir, self, text, user, token, item string
	ids, peers, items                           []string

	u, p, data []byte
	x          any
	all        map[string]User

	errCartFull          error
	errLoggedOut         error
	load                 func(context.Context, string) (User, error)
	loadMany             func(context.Context, []string) (map[string]User, error)
	change               func(User, bool) (User, error)
	readFromDatabase     func(context.Context, string) (int, error)
	readManyFromDatabase func(context.Context, []string) (map[string]int, error)
	readProfile          func(context.Context, string) (*Profile, error)
	renderPage           func(context.Context, string) (Page, error)
	compileRules         func(iter.Seq2[string, bool])
	updatePrice          func(context.Context, string, int) error
	updateUsers          func(context.Context, []string) error
	updateProduct        func(context.Context, string) error
	queryRevoked         func(context.Context, string) (bool, error)
	insertRevocation     func(context.Context, string) error
	sendReports          func(context.Context) error
)

// The recipes.
var (
	w             http.ResponseWriter
	req           *http.Request
	sessions      *imdgo.Map[string, Session]
	background    sync.WaitGroup
	maxReplicaLag time.Duration
)

// The old caches.
var (
	c           *gocache.Cache
	tc          *ttlcache.Cache[string, User]
	l           *lru.Cache[string, User]
	local       *expirable.LRU[string, Product]
	r           *ristretto.Cache[string, User]
	o           *otter.Cache[string, User]
	compute     func(User, bool) (User, otter.ComputeOp)
	pool        *groupcache.HTTPPool
	group       *groupcache.Group
	getter      groupcache.Getter
	message     proto.Message
	rdb         *redis.Client
	transaction func(*redis.Tx) error
	client      rueidis.Client
	manager     *scs.SessionManager
)

// imdgo.
var (
	cache                  *imdgo.Cache
	users, products, pages *imdgo.Map[string, User]
	counters, prices       *imdgo.Map[string, int]
	store                  *cachestore.Store
	images                 *imdgo.PartitionedMap[string, []byte]
	entry                  imdgo.Entry[User]
	version                imdgo.Version
)
