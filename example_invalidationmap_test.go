package imdgo_test

import (
	"context"
	"fmt"
	"log"
	"os"
	"regexp"
	"text/template"

	"github.com/inelpandzic/imdgo"
)

// A compiled template holds functions and locks, so it cannot be encoded. Each instance compiles its own.
func ExampleOpenInvalidationMap() {
	cache := newCache()
	defer cache.Close()

	templates, err := imdgo.OpenInvalidationMap[int, *template.Template](cache, "templates", imdgo.MaxEntries(500))
	if err != nil {
		log.Fatal(err)
	}
	compile := func(_ context.Context, id int) (*template.Template, error) {
		return template.New(fmt.Sprint(id)).Parse("Hello, {{.}}!\n") // the text would come from the database
	}
	greeting, err := templates.GetOrLoad(context.Background(), 7, compile)
	if err != nil {
		log.Fatal(err)
	}
	if err := greeting.Execute(os.Stdout, "Ada"); err != nil {
		log.Fatal(err)
	}
	// Output: Hello, Ada!
}

// filters caches the compiled regular expressions of a table.
type filters struct {
	*imdgo.InvalidationMap[string, *regexp.Regexp]
	table map[string]string
}

func openFilters(cache *imdgo.Cache) filters {
	compiled, err := imdgo.OpenInvalidationMap[string, *regexp.Regexp](cache, "filters")
	if err != nil {
		log.Fatal(err)
	}
	return filters{compiled, map[string]string{"spam": "lottery"}}
}

func (f filters) compile(_ context.Context, name string) (*regexp.Regexp, error) {
	fmt.Println("compiling", name)
	return regexp.Compile(f.table[name])
}

func ExampleInvalidationMap_Invalidate() {
	cache := newCache()
	defer cache.Close()
	filters := openFilters(cache)
	ctx := context.Background()
	fmt.Println(filters.GetOrLoad(ctx, "spam", filters.compile))

	filters.table["spam"] = "lottery|prize" // commit first
	if err := filters.Invalidate(ctx, "spam"); err != nil {
		log.Fatal(err)
	}
	fmt.Println(filters.GetOrLoad(ctx, "spam", filters.compile))
	// Output:
	// compiling spam
	// lottery <nil>
	// compiling spam
	// lottery|prize <nil>
}
