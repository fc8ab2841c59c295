package imdgo_test

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"time"

	"github.com/inelpandzic/imdgo"
)

// A codec stores a type of another package, wherever it occurs in the value.
func ExampleCodec() {
	cache := newCache()
	defer cache.Close()

	type office struct {
		City string
		Zone *time.Location // has only unexported fields
	}
	zones := imdgo.Codec(
		func(zone *time.Location) ([]byte, error) { return []byte(zone.String()), nil },
		func(name []byte, zone *time.Location) error {
			loaded, err := time.LoadLocation(string(name))
			if err != nil {
				return err
			}
			*zone = *loaded
			return nil
		})
	offices := openMap[int, office](cache, "offices", zones)
	if err := offices.Set(context.Background(), 1, office{"Reykjavik", time.UTC}); err != nil {
		log.Fatal(err)
	}

	o, _ := offices.Get(1)
	fmt.Println(o.City, o.Zone)
	// Output: Reykjavik UTC
}

// The functions of encoding/json take any value, so they encode all of it.
func ExampleCodec_json() {
	cache := newCache()
	defer cache.Close()

	type customer struct {
		Name   string
		client *struct{} // JSON drops it
	}
	customers := openMap[int, customer](cache, "customers", imdgo.Codec(json.Marshal, json.Unmarshal))
	if err := customers.Set(context.Background(), 1, customer{"Ada", &struct{}{}}); err != nil {
		log.Fatal(err)
	}

	fmt.Println(customers.Get(1))
	// Output: {Ada <nil>} true
}

// A handler that modifies what it reads needs a copy.
func ExampleCopyOnRead() {
	cache := newCache()
	defer cache.Close()

	type user struct{ Name, Email string }
	users := openMap[int, *user](cache, "users", imdgo.CopyOnRead())
	if err := users.Set(context.Background(), 1, &user{"Ada", "ada@example.org"}); err != nil {
		log.Fatal(err)
	}

	public, _ := users.Get(1)
	public.Email = ""

	fmt.Println(users.Get(1))
	// Output: &{Ada ada@example.org} true
}
