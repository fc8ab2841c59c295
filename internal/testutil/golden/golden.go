// Package golden checks encodings against the bytes that earlier releases wrote. The main branch counts as
// released, so a golden file never changes. Each package's testdata/v1 directory holds those of format version 1.
// Besides messages, logs and snapshots, the formats include fingerprints, the encodings of keys and values, the hashes
// of tags and the partition of a key. To record the file of a new message or format in the next set:
//
//	go test ./internal/transport/rpc -run Golden -record-golden
package golden

import (
	"bytes"
	"errors"
	"flag"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/value"
)

var record = flag.Bool("record-golden", false, "write the golden files that are missing")

const advice = "this changes a format, and formats are frozen: undo the change, or make it in a new protocol " +
	"version; see docs/design/protocol-versions.md"

// unreleased is the directory in testdata that receives new golden files. The change that adds them also freezes that
// directory in test/system/lint, and advances this constant.
const unreleased = "v1.2"

// Path returns the path of a golden file of protocol version 1 of the package in dir.
func Path(dir, name string) string { return filepath.Join(dir, "testdata", "v1", name) }

// File returns the contents of a golden file. With -record-golden, it creates a missing file from the
// result of write, and never overwrites one.
func File(t *testing.T, name string, write func() []byte) []byte {
	t.Helper()
	if b, ok := readAll(t, ".")[name]; ok {
		return b
	}
	if !*record {
		t.Fatalf("the golden file %s is missing: restore it, or record a new one with -record-golden", name)
	}
	b := write()
	dir := filepath.Join("testdata", unreleased)
	if err := errors.Join(os.MkdirAll(dir, 0o755), os.WriteFile(filepath.Join(dir, name), b, 0o644)); err != nil {
		t.Fatal(err)
	}
	return b
}

// Bytes checks that got equals a golden file, and returns the file's contents for testing the decoder.
func Bytes(t *testing.T, name string, got []byte) []byte {
	t.Helper()
	want := File(t, name+".bin", func() []byte { return got })
	if !bytes.Equal(got, want) {
		t.Errorf("%s: got\n%x\nwant\n%x\n%s", name, got, want, advice)
	}
	return want
}

// Message checks the MessagePack encoding of T. Fields may be added, but existing ones must keep their keys
// and encodings. The decoder must ignore unknown fields, and every field needs an explicit tag.
func Message[T any](t *testing.T, name string) {
	t.Helper()
	message[T](t, name+".bin", nil)
}

// method is an rpc.Method. The tests of package rpc import this package, so it cannot name that type.
type method[Req, Resp any] interface {
	~uint8
	Messages() (*Req, *Resp)
}

const (
	requestSuffix  = ".request.bin"
	responseSuffix = ".response.bin"
)

// Method checks the number of an rpc.Method, and its request and its response as [Message] does.
func Method[Req, Resp any, M method[Req, Resp]](t *testing.T, name string, m M) {
	t.Helper()
	message[Req](t, name+requestSuffix, []byte{uint8(m)})
	message[Resp](t, name+responseSuffix, nil)
}

func message[T any](t *testing.T, file string, prefix []byte) {
	t.Helper()
	if err := checkTags(reflect.TypeFor[T]()); err != nil {
		t.Fatalf("%s: %v", file, err)
	}
	sample := Sample[T]()
	b, ok := bytes.CutPrefix(File(t, file, func() []byte { return append(prefix, marshal(t, &sample)...) }), prefix)
	if !ok {
		t.Fatalf("%s: the method number has changed: %s", file, advice)
	}
	var decoded T
	var want, got any
	unmarshal(t, b, &want)
	unmarshal(t, marshal(t, addUnknownFields(want)), &decoded)
	unmarshal(t, marshal(t, &decoded), &got)
	if err := checkContains(got, want); err != nil {
		t.Errorf("%s%v: %s", file, err, advice)
	}
}

// Sample returns a T in which no exported field is zero.
func Sample[T any]() (sample T) {
	fill(reflect.ValueOf(&sample).Elem())
	return sample
}

// Request is the golden request of a method. Tests that impersonate a peer start from it, so that they
// cannot miss a method or use an outdated key.
type Request struct {
	Method uint8
	Fields map[string]any
}

// Requests returns the golden requests of the package in dir, keyed by method name.
func Requests(t testing.TB, dir string) map[string]Request {
	t.Helper()
	requests := make(map[string]Request)
	for file, b := range readAll(t, dir) {
		if name, ok := strings.CutSuffix(file, requestSuffix); ok {
			req := Request{Method: b[0]}
			unmarshal(t, b[1:], &req.Fields)
			requests[name] = req
		}
	}
	if len(requests) == 0 {
		t.Fatalf("%s has no golden requests", dir)
	}
	return requests
}

// Payloads returns the golden files of the package under test as seeds for fuzzing, without method numbers.
func Payloads(f *testing.F) (payloads [][]byte) {
	files := readAll(f, ".")
	for _, file := range slices.Sorted(maps.Keys(files)) {
		b := files[file]
		if strings.HasSuffix(file, requestSuffix) {
			b = b[1:]
		}
		payloads = append(payloads, b)
	}
	return payloads
}

// readAll returns the golden files of all releases of the package in dir, by name.
func readAll(t testing.TB, dir string) map[string][]byte {
	t.Helper()
	paths, err := filepath.Glob(filepath.Join(dir, "testdata", "v[0-9]*", "*"))
	if err != nil {
		t.Fatal(err)
	}
	files := make(map[string][]byte)
	for _, path := range paths {
		name := filepath.Base(path)
		if _, ok := files[name]; ok {
			t.Fatalf("%s has the name of another release's golden file", path)
		}
		files[name], err = os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
	}
	return files
}

func marshal(t *testing.T, v any) []byte {
	t.Helper()
	b, err := value.Marshal(v)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func unmarshal(t testing.TB, b []byte, v any) {
	t.Helper()
	if err := value.Unmarshal(b, len(b), v); err != nil {
		t.Fatalf("%v: %s", err, advice)
	}
}

// sampleString is the value of every string in a sample, and therefore also the only key of each map in it.
const sampleString = "word"

// fill sets every exported field of v to a non-zero value.
func fill(v reflect.Value) {
	switch {
	case v.Type() == reflect.TypeFor[time.Time]():
		v.Set(reflect.ValueOf(time.Unix(1e9, 1).UTC()))
	case v.Kind() == reflect.Struct:
		for i := range v.NumField() {
			if v.Field(i).CanSet() || v.Type().Field(i).Anonymous {
				fill(v.Field(i))
			}
		}
	case v.Kind() == reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		fill(v.Elem())
	case v.Kind() == reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		fill(v.Index(0))
	case v.Kind() == reflect.Map:
		key := reflect.New(v.Type().Key()).Elem()
		element := reflect.New(v.Type().Elem()).Elem()
		fill(key)
		fill(element)
		v.Set(reflect.MakeMap(v.Type()))
		v.SetMapIndex(key, element)
	case v.Kind() == reflect.String:
		v.SetString(sampleString)
	case v.Kind() == reflect.Bool:
		v.SetBool(true)
	default:
		v.Set(reflect.ValueOf(3).Convert(v.Type()))
	}
}

// addUnknownFields returns a copy of a decoded message with an extra field in each struct.
func addUnknownFields(v any) any {
	switch v := v.(type) {
	case []any:
		list := make([]any, len(v))
		for i := range v {
			list[i] = addUnknownFields(v[i])
		}
		return list
	case map[string]any:
		fields := map[string]any{}
		for name, field := range v {
			fields[name] = addUnknownFields(field)
		}
		if _, isMap := v[sampleString]; !isMap {
			fields["ofLaterRelease"] = map[string]any{"list": []any{1, sampleString}}
		}
		return fields
	}
	return v
}

// checkContains returns an error with the path of a field in want that is missing or different in got.
func checkContains(got, want any) error {
	if list, ok := want.([]any); ok && len(list) == 1 {
		if gotFields, ok := got.([]any); ok && len(gotFields) == 1 {
			return checkContains(gotFields[0], list[0])
		}
	}
	fields, isStruct := want.(map[string]any)
	gotFields, _ := got.(map[string]any)
	if !isStruct && !reflect.DeepEqual(got, want) {
		return fmt.Errorf(" = %#v, want %#v", got, want)
	}
	for name, field := range fields {
		if err := checkContains(gotFields[name], field); err != nil {
			return fmt.Errorf(".%s%w", name, err)
		}
	}
	return nil
}
