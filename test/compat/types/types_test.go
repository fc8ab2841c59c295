// Package types tests that the types of well-known libraries return from a map as they were stored, with at most
// one codec.
package types

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"encoding/json"
	"errors"
	"math/big"
	"reflect"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/shopspring/decimal"
	"golang.org/x/oauth2"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"
	"google.golang.org/protobuf/types/known/timestamppb"
	"gorm.io/datatypes"
	"gorm.io/gorm"

	"github.com/inelpandzic/imdgo"
)

var (
	protobuf = imdgo.Codec(proto.Marshal, proto.Unmarshal)
	midnight = time.Date(2027, 1, 1, 0, 0, 0, 0, time.FixedZone("", 3600))
)

func ok(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

const budget = 20 << 20

func newCache(t *testing.T) *imdgo.Cache {
	t.Helper()
	cache, err := imdgo.New(imdgo.WithMemoryBytes(budget))
	ok(t, err)
	t.Cleanup(func() { ok(t, cache.Close()) })
	return cache
}

// store returns a map that holds v under the key 1.
func store[V any](t *testing.T, v V, opts ...imdgo.MapOption) *imdgo.Map[int, V] {
	t.Helper()
	m, err := imdgo.OpenMap[int, V](newCache(t), "values", opts...)
	ok(t, err)
	ok(t, m.Set(t.Context(), 1, v))
	return m
}

func roundTrip[V any](t *testing.T, v V, opts ...imdgo.MapOption) V {
	t.Helper()
	e, err := store(t, v, opts...).GetEntry(t.Context(), 1)
	ok(t, err)
	return e.Value
}

// wantRemedy requires that storing v without a codec fails, and that the error names the remedy.
func wantRemedy[V any](t *testing.T, v V, remedy string) {
	t.Helper()
	m, err := imdgo.OpenMap[int, V](newCache(t), "values")
	if err == nil {
		err = m.Set(t.Context(), 1, v)
	}
	if !errors.Is(err, imdgo.ErrInvalid) || !strings.Contains(err.Error(), remedy) {
		t.Errorf("got %v, want ErrInvalid with %q", err, remedy)
	}
}

// wantSameJSON requires that a response from the cache does not differ from one from the database.
func wantSameJSON(t *testing.T, got, want any) {
	t.Helper()
	gotJSON, err := json.Marshal(got)
	ok(t, err)
	wantJSON, err := json.Marshal(want)
	ok(t, err)
	if string(gotJSON) != string(wantJSON) {
		t.Errorf("got  %s\nwant %s", gotJSON, wantJSON)
	}
}

// newMessage returns a generated message that has a map, whose values have a oneof.
func newMessage(t *testing.T) *structpb.Struct {
	t.Helper()
	message, err := structpb.NewStruct(map[string]any{"name": "Ada", "age": 36, "admin": true, "manager": nil,
		"roles": []any{"a", "b"}, "address": map[string]any{"city": "London"}})
	ok(t, err)
	return message
}

func TestProtobuf(t *testing.T) {
	message := newMessage(t)
	wantRemedy(t, message, "Codec(proto.Marshal, proto.Unmarshal)")
	for _, want := range []*structpb.Struct{message, {}, nil} {
		if got := roundTrip(t, want, protobuf); !proto.Equal(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
	}

	type member struct {
		*structpb.Struct
		Role   string
		Logins map[string][]*timestamppb.Timestamp
	}
	login := timestamppb.New(midnight)
	got := roundTrip(t, member{message, "admin", map[string][]*timestamppb.Timestamp{"web": {login}}}, protobuf)
	if !proto.Equal(got.Struct, message) || got.Role != "admin" || !proto.Equal(got.Logins["web"][0], login) {
		t.Errorf("got %v, %q and %v", got.Struct, got.Role, got.Logins)
	}
}

func TestRepeatedHitsOnAProtobufMessageDoNotDecode(t *testing.T) {
	m := store(t, newMessage(t), protobuf)
	first, _ := m.Get(1)
	if second, _ := m.Get(1); first == nil || second != first {
		t.Errorf("two hits returned %p and %p, want the same message", first, second)
	}
}

func liveHeap() int64 {
	runtime.GC()
	runtime.GC() // empties the pools
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	return int64(stats.HeapAlloc)
}

// A decoded message takes many times the memory of its encoding.
func TestProtobufMessagesStayWithinTheBudget(t *testing.T) {
	cache, message := newCache(t), newMessage(t)
	m, err := imdgo.OpenMap[int, *structpb.Struct](cache, "messages", protobuf)
	ok(t, err)
	before, keys := liveHeap(), 0
	var peakHeap, peakDecoded int64
	for cache.Stats().Evictions == 0 {
		for end := keys + max(keys/2, 5000); keys < end; {
			batch := make(map[int]*structpb.Struct)
			for ; len(batch) < 500; keys++ {
				batch[keys] = message
			}
			ok(t, m.SetMany(t.Context(), batch))
		}
		for key := range keys {
			m.Get(key)
		}
		peakHeap = max(peakHeap, liveHeap()-before)
		peakDecoded = max(peakDecoded, cache.Stats().DecodedBytes)
	}
	t.Logf("heap up to %d %%, decoded values up to %d %%", peakHeap*100/budget, peakDecoded*100/budget)
	if peakHeap > budget*11/10 || peakDecoded < budget/2 {
		t.Error("want a heap of at most 110 % of the budget, and decoded values that use the free memory")
	}
}

func TestOAuth2TokenKeepsItsIDToken(t *testing.T) {
	// As in docs/types.md. JSON alone would drop the extra fields.
	type storedToken struct {
		oauth2.Token
		IDToken any
	}
	tokens := imdgo.Codec(
		func(t *oauth2.Token) ([]byte, error) { return json.Marshal(storedToken{*t, t.Extra("id_token")}) },
		func(data []byte, t *oauth2.Token) error {
			var stored storedToken
			err := json.Unmarshal(data, &stored)
			*t = *stored.WithExtra(map[string]any{"id_token": stored.IDToken})
			return err
		})
	type session struct {
		User  string
		Token *oauth2.Token
	}
	token := &oauth2.Token{AccessToken: "access", RefreshToken: "refresh", Expiry: midnight}
	want := session{"ada", token.WithExtra(map[string]any{"id_token": "identity"})}
	wantRemedy(t, want, "Codec[*oauth2.Token]")
	got := roundTrip(t, want, tokens)
	wantSameJSON(t, got, want)
	if id := got.Token.Extra("id_token"); id != "identity" {
		t.Errorf("id_token = %v, want identity", id)
	}
}

func TestGORMModel(t *testing.T) {
	type product struct {
		gorm.Model
		ID         uuid.UUID // shadows that of the model
		Attributes datatypes.JSONMap
		Raw        datatypes.JSON
		Released   datatypes.Date
		Colors     datatypes.JSONSlice[string]
		Parent     *product
	}
	want := &product{
		Model: gorm.Model{ID: 7, CreatedAt: midnight, DeletedAt: gorm.DeletedAt{Time: midnight, Valid: true}},
		ID:    uuid.New(), Raw: datatypes.JSON(`{"a":1}`), Released: datatypes.Date(midnight),
		Colors: []string{"red"}, Parent: &product{},
	}
	ok(t, want.Attributes.Scan(`{"price":12,"sizes":[1.50,"L"],"stock":{"count":9007199254740993}}`))
	got := roundTrip(t, want)
	wantSameJSON(t, got, want)
	if got.Model.ID != 7 || !reflect.DeepEqual(got.Attributes, want.Attributes) {
		t.Errorf("got the ID %d and %#v, want 7 and %#v", got.Model.ID, got.Attributes, want.Attributes)
	}
}

func TestPgtype(t *testing.T) {
	type row struct {
		Empty, Null pgtype.Text
		Count       pgtype.Int8
		Price       pgtype.Numeric
		ID          pgtype.UUID
		At          pgtype.Timestamptz
		Day         pgtype.Date
		Took        pgtype.Interval
		Labels      pgtype.Hstore
		During      pgtype.Range[pgtype.Int4]
		List        pgtype.Array[pgtype.Float8]
	}
	label := "a"
	want := row{
		Empty: pgtype.Text{Valid: true}, Count: pgtype.Int8{Int64: -1, Valid: true},
		Price: pgtype.Numeric{Int: big.NewInt(1250), Exp: -2, Valid: true},
		ID:    pgtype.UUID{Bytes: uuid.New(), Valid: true}, At: pgtype.Timestamptz{Time: midnight, Valid: true},
		Day:  pgtype.Date{InfinityModifier: pgtype.Infinity, Valid: true},
		Took: pgtype.Interval{Days: 3, Valid: true}, Labels: pgtype.Hstore{"set": &label, "null": nil},
		During: pgtype.Range[pgtype.Int4]{Lower: pgtype.Int4{Int32: 1, Valid: true}, LowerType: pgtype.Inclusive},
		List:   pgtype.Array[pgtype.Float8]{Elements: []pgtype.Float8{{Float64: 0.1, Valid: true}, {}}},
	}
	wantSameJSON(t, roundTrip(t, want), want)
}

func TestDecimalsAndUUIDs(t *testing.T) {
	type invoice struct {
		ID       uuid.UUID
		Customer uuid.NullUUID
		Payer    uuid.NullUUID
		Total    decimal.Decimal
		Unset    decimal.Decimal
		Discount decimal.NullDecimal
		Tax      decimal.NullDecimal
		Lines    map[uuid.UUID]*decimal.Decimal
	}
	price := decimal.RequireFromString("12345678901234567890.50")
	want := invoice{ID: uuid.New(), Payer: uuid.NullUUID{UUID: uuid.New(), Valid: true}, Total: price,
		Discount: decimal.NewNullDecimal(price.Neg()), Lines: map[uuid.UUID]*decimal.Decimal{uuid.New(): &price}}
	got := roundTrip(t, want)
	wantSameJSON(t, got, want)
	if got.Discount.Decimal.Exponent() != -2 {
		t.Errorf("the discount has the exponent %d, want -2", got.Discount.Decimal.Exponent())
	}
}

func TestUUIDInAnAnyIsRejected(t *testing.T) {
	type row struct{ Attributes datatypes.JSONMap }
	for _, content := range []any{uuid.New(), []uuid.UUID{}, datatypes.JSON(`{}`), datatypes.Date(midnight)} {
		wantRemedy(t, row{datatypes.JSONMap{"v": content}}, "use a concrete type or a Codec[*types.row]")
	}
	want := row{datatypes.JSONMap{"id": [16]byte(uuid.New()), "at": midnight}} // as pgx scans these columns
	wantSameJSON(t, roundTrip(t, want), want)
}

func TestCertificateVerifiesASignature(t *testing.T) {
	// As in docs/types.md.
	certificates := imdgo.Codec(
		func(c *x509.Certificate) ([]byte, error) { return c.Raw, nil },
		func(der []byte, c *x509.Certificate) error {
			parsed, err := x509.ParseCertificate(der)
			if err != nil {
				return err
			}
			*c = *parsed
			return nil
		})
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	ok(t, err)
	template := &x509.Certificate{SerialNumber: big.NewInt(1), DNSNames: []string{"example.org"}}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	ok(t, err)
	certificate, err := x509.ParseCertificate(der)
	ok(t, err)
	digest := sha256.Sum256([]byte("message"))
	signature, err := ecdsa.SignASN1(rand.Reader, key, digest[:])
	ok(t, err)

	wantRemedy(t, certificate, "Codec[*x509.Certificate]")
	m := store(t, []*x509.Certificate{certificate}, certificates)
	chain, _ := m.Get(1)
	ok(t, chain[0].CheckSignature(x509.ECDSAWithSHA256, []byte("message"), signature))
	if again, _ := m.Get(1); again[0] != chain[0] {
		t.Error("a second hit has parsed the certificate again")
	}
}
