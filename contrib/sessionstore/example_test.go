package sessionstore_test

import (
	"context"
	"fmt"
	"log"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/contrib/sessionstore"
)

// A service assigns the store to the field Store of its scs.SessionManager, which then makes calls like these.
func ExampleNew() {
	cache, err := imdgo.New() // in production, with WithMembers and WithSecret
	if err != nil {
		log.Fatal(err)
	}
	defer cache.Close()
	store, err := sessionstore.New(cache, "sessions", imdgo.MaxBytes(16<<20))
	if err != nil {
		log.Fatal(err)
	}

	ctx := context.Background()
	if err := store.CommitCtx(ctx, "4711", []byte("Ada"), time.Now().Add(24*time.Hour)); err != nil {
		log.Fatal(err)
	}
	data, found, err := store.FindCtx(ctx, "4711")
	fmt.Println(string(data), found, err)
	// Output: Ada true <nil>
}

// openStore returns a store in which Ada has the session "4711", and a function that closes its cache.
func openStore() (*sessionstore.Store, func() error) {
	cache, err := imdgo.New()
	if err != nil {
		log.Fatal(err)
	}
	store, err := sessionstore.New(cache, "sessions", imdgo.MaxBytes(16<<20))
	if err != nil {
		log.Fatal(err)
	}
	if err := store.Commit("4711", []byte("Ada"), time.Now().Add(time.Hour)); err != nil {
		log.Fatal(err)
	}
	return store, cache.Close
}

// An unknown token is not an error.
func ExampleStore_FindCtx() {
	store, closeCache := openStore()
	defer closeCache()

	for _, token := range []string{"4711", "forged"} {
		data, found, err := store.FindCtx(context.Background(), token)
		fmt.Printf("%q %v %v\n", data, found, err)
	}
	// Output:
	// "Ada" true <nil>
	// "" false <nil>
}

// An expiry in the past ends the session.
func ExampleStore_CommitCtx() {
	store, closeCache := openStore()
	defer closeCache()
	ctx := context.Background()

	if err := store.CommitCtx(ctx, "4711", []byte("Ada"), time.Now().Add(-time.Second)); err != nil {
		log.Fatal(err)
	}
	_, found, err := store.FindCtx(ctx, "4711")
	fmt.Println(found, err)
	// Output: false <nil>
}

// A logout counts even if the user cancels its request.
func ExampleStore_DeleteCtx() {
	store, closeCache := openStore()
	defer closeCache()
	ctx, cancel := context.WithCancel(context.Background())
	cancel()

	if err := store.DeleteCtx(ctx, "4711"); err != nil {
		log.Fatal(err)
	}
	_, found, err := store.FindCtx(ctx, "4711")
	fmt.Println(found, err)
	// Output: false <nil>
}

// The manager's Iterate calls AllCtx, for example to end all sessions of a user.
func ExampleStore_AllCtx() {
	store, closeCache := openStore()
	defer closeCache()

	all, err := store.AllCtx(context.Background())
	fmt.Printf("%s %v\n", all, err)
	// Output: map[4711:Ada] <nil>
}

func ExampleStore_Find() {
	store, closeCache := openStore()
	defer closeCache()

	data, found, err := store.Find("4711")
	fmt.Println(string(data), found, err)
	// Output: Ada true <nil>
}

func ExampleStore_Commit() {
	store, closeCache := openStore()
	defer closeCache()

	if err := store.Commit("0815", []byte("Bob"), time.Now().Add(time.Hour)); err != nil {
		log.Fatal(err)
	}
	data, found, err := store.Find("0815")
	fmt.Println(string(data), found, err)
	// Output: Bob true <nil>
}

func ExampleStore_Delete() {
	store, closeCache := openStore()
	defer closeCache()

	if err := store.Delete("4711"); err != nil {
		log.Fatal(err)
	}
	_, found, err := store.Find("4711")
	fmt.Println(found, err)
	// Output: false <nil>
}
