package stored

// These types stand for those of a user's program. Never change one: the golden directories hold their fingerprints.

import (
	"database/sql"
	"encoding/json"
	"fmt"
	"math/big"
	"net/netip"
	"net/url"
	"time"

	"github.com/google/uuid"
	"github.com/shopspring/decimal"
	"google.golang.org/protobuf/types/known/durationpb"
)

// moment returns a time that differs for each n.
func moment(n int) time.Time { return time.Unix(1e9+int64(n), 123456789).UTC() }

func text(n int) string { return fmt.Sprint("text ", n, " ü") }

func binary(n int) []byte { return []byte{0, 0xff, byte(n)} }

func number(n int) int { return n }

type (
	userID   int64
	currency string
)

// orderKey is a key of several fields.
type orderKey struct {
	Tenant  string
	ID      int64
	Line    uint8
	IsDraft bool
	Range   [2]int16
}

func newOrderKey(n int) orderKey {
	return orderKey{"acme", int64(-n), uint8(n), n%2 == 0, [2]int16{-300, 300}}
}

// cartKey keeps the entries of one customer in one partition.
type cartKey struct {
	Customer string
	Item     int
}

func (k cartKey) PartitionKey() string { return k.Customer }

type model struct {
	ID        uint
	CreatedAt time.Time
	DeletedAt sql.NullTime
}

// product has the ordinary kinds of field.
type product struct {
	model
	Name     string `json:"name"`
	Stock    int32  `msgpack:"stock"`
	Note     string `msgpack:",omitempty"`
	Scratch  string `msgpack:"-"`
	IsListed bool
	Weight   float64
	Rating   float32
	Owner    userID
	Currency currency
	Shelf    time.Duration
	Image    []byte
	Digest   [4]byte
	Size     [2]int
	Labels   []string
	Prices   map[currency]int64
	Extra    map[string]any
	SoldAt   *time.Time
	Parts    []*product
}

func newProduct(n int) product {
	return product{
		model: model{uint(n), moment(n), sql.NullTime{Time: moment(-n), Valid: true}},
		Name:  text(n), Stock: int32(-n), IsListed: true, Weight: 0.1, Rating: 4.5, Owner: 1 << 40, Currency: "EUR",
		Shelf: time.Hour, Image: binary(n), Digest: [4]byte{1, 2, 3, 4}, Size: [2]int{3, -300}, Labels: []string{"new"},
		Prices: map[currency]int64{"EUR": 499, "USD": 549}, Extra: map[string]any{"rank": n, "seen": moment(n)},
		SoldAt: new(moment(n)), Parts: []*product{{Name: "lid"}, nil},
	}
}

// invoice has the types of other packages, most of which encode themselves.
type invoice struct {
	ID      uuid.UUID
	Total   decimal.Decimal
	Serial  *big.Int
	Client  netip.Addr
	Link    url.URL
	Details json.RawMessage
	Memo    sql.NullString
	Due     sql.Null[int64]
}

func newInvoice(n int) *invoice {
	return &invoice{
		ID: uuid.UUID{1, byte(n)}, Total: decimal.New(int64(n)+1, -2), Serial: big.NewInt(int64(n) + 1),
		Client: netip.AddrFrom4([4]byte{192, 0, 2, byte(n)}), Link: url.URL{Scheme: "https", Host: "shop.example"},
		Details: json.RawMessage(`{"paid":true}`), Memo: sql.NullString{String: text(n), Valid: true},
		Due: sql.Null[int64]{V: 30, Valid: true},
	}
}

// token is stored by a codec as a whole.
type token struct {
	Access string            `json:"access_token"`
	Expiry time.Time         `json:"expiry"`
	Scopes []string          `json:"scopes,omitempty"`
	Claims map[string]string `json:"claims"`
	Uses   *int              `json:"uses"`
	Raw    json.RawMessage   `json:"raw"`
}

func newToken(n int) token {
	return token{text(n), moment(n), []string{"read"}, map[string]string{"sub": "ada"}, &n, json.RawMessage("[1]")}
}

// job has a part that a codec stores.
type job struct {
	Name    string
	Timeout *durationpb.Duration
}

func newJob(n int) job { return job{text(n), durationpb.New(time.Duration(n+1) * time.Second)} }

type session struct {
	UserID  userID
	Roles   []string
	LoginAt time.Time
}

func newSession(n int) session { return session{userID(n), []string{"admin"}, moment(n)} }

// untyped returns the values of the original API, in turn.
func untyped(n int) any {
	values := []any{text(n), n, 0.5, true, binary(n), moment(n), []any{n, "a"}, map[string]any{"n": n}}
	return values[n%len(values)]
}
