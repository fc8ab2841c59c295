package imdgo_test

import (
	"context"
	"fmt"
	"log"
	"time"

	"github.com/inelpandzic/imdgo"
)

// This example ports a service that calls get and set separately.
func ExampleNewAside() {
	cache, err := imdgo.New()
	if err != nil {
		log.Fatal(err)
	}
	defer cache.Close()
	m, err := imdgo.OpenMap[string, string](cache, "roles", imdgo.TTL(time.Hour))
	if err != nil {
		log.Fatal(err)
	}
	roles := imdgo.NewAside(m)
	database := map[string]string{"ada": "admin"}

	roleOf := func(user string) string {
		if role, ok := roles.Get(user); ok {
			return role
		}
		role := database[user]
		roles.Fill(user, role)
		return role
	}
	fmt.Println(roleOf("ada"))

	database["ada"] = "guest"
	if err := m.Invalidate(context.Background(), "ada"); err != nil { // after the commit
		log.Fatal(err)
	}
	fmt.Println(roleOf("ada"))
	// Output:
	// admin
	// guest
}

func ExampleAside_Get() {
	cache, err := imdgo.New()
	if err != nil {
		log.Fatal(err)
	}
	defer cache.Close()
	m, err := imdgo.OpenMap[int, string](cache, "names")
	if err != nil {
		log.Fatal(err)
	}
	if err := m.Set(context.Background(), 1, "Ada"); err != nil {
		log.Fatal(err)
	}

	names := imdgo.NewAside(m)
	fmt.Println(names.Get(1))
	_, found := names.Get(2) // a miss, which a Fill should match
	fmt.Println(found)
	// Output:
	// Ada true
	// false
}

// A slow reader does not undo an invalidation, as it would with Set.
func ExampleAside_Fill() {
	cache, err := imdgo.New()
	if err != nil {
		log.Fatal(err)
	}
	defer cache.Close()
	m, err := imdgo.OpenMap[string, string](cache, "roles")
	if err != nil {
		log.Fatal(err)
	}
	roles := imdgo.NewAside(m)

	roles.Get("ada") // the reader misses, and then reads "admin" from the database
	// Meanwhile, a writer commits "guest".
	if err := m.Invalidate(context.Background(), "ada"); err != nil {
		log.Fatal(err)
	}
	roles.Fill("ada", "admin", imdgo.TTL(time.Hour))

	_, found := roles.Get("ada")
	fmt.Println(found)
	// Output: false
}
