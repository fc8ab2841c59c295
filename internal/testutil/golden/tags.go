package golden

import (
	"cmp"
	"errors"
	"fmt"
	"reflect"
	"regexp"
	"strings"
	"time"
)

const module = "github.com/inelpandzic/imdgo"

var keyPattern = regexp.MustCompile(`^[a-z][a-zA-Z0-9]*$`)

// checkTags returns an error if the encoding of a type depends on a Go name or on a public type. Either would let a
// refactoring change the format.
func checkTags(t reflect.Type) error {
	if path := t.PkgPath() + "/"; strings.HasPrefix(path, module+"/") && !strings.Contains(path, "/internal/") {
		return fmt.Errorf("the public type %v must not define a format", t)
	}
	switch t.Kind() {
	case reflect.Pointer, reflect.Slice, reflect.Array:
		return checkTags(t.Elem())
	case reflect.Map:
		return errors.Join(checkTags(t.Key()), checkTags(t.Elem()))
	case reflect.Interface:
		return fmt.Errorf("the interface %v has no fixed format", t)
	case reflect.Struct:
		if t != reflect.TypeFor[time.Time]() {
			return checkFields(t, make(map[string]bool))
		}
	}
	return nil
}

// checkFields checks the fields of a struct, including those of embedded structs, which share its keys.
func checkFields(t reflect.Type, keys map[string]bool) (err error) {
	for f := range t.Fields() {
		key, _, _ := strings.Cut(f.Tag.Get("msgpack"), ",")
		switch {
		case key == "-" || (!f.IsExported() && !f.Anonymous):
		case f.Anonymous && key == "" && f.Type.Kind() == reflect.Struct:
			err = errors.Join(err, cmp.Or(checkTags(f.Type), checkFields(f.Type, keys)))
		case f.Anonymous:
			err = errors.Join(err, fmt.Errorf("%v.%s: embed only structs, without a tag", t, f.Name))
		case !keyPattern.MatchString(key):
			err = errors.Join(err, fmt.Errorf("%v.%s needs a msgpack tag in lower camel case", t, f.Name))
		case keys[key]:
			err = errors.Join(err, fmt.Errorf("%v.%s: another field has the key %q", t, f.Name, key))
		default:
			keys[key] = true
			err = errors.Join(err, checkTags(f.Type))
		}
	}
	return err
}
