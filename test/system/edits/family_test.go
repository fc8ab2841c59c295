package edits

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
)

// This file generates an operator's writes for a value type, and checks one rule for each. The program then reads
// exactly the value that was meant, with its schema version and its tags. Or the write is refused with a cause, and
// changes nothing.
//
// The writes are the product of the values, the places and the routes. The program runs on n1 and n2, the operator
// talks to n1 or to n3, which has not opened the map, and n2 checks the result.

// A Family describes the writes for one value type. Each JSON text is written over Values[0].
type Family[V any] struct {
	Options []imdgo.MapOption
	Values  []V          // saving one unchanged must succeed
	Lossy   []V          // saving one unchanged may be refused
	Edits   map[string]V // JSON that must give this value
	Wrong   []string     // JSON that must be refused

	// NeedsType holds JSON that must give this value, unless it is refused by a member that has not opened the map.
	NeedsType map[string]V
	// IsOpaque says that such a member may refuse every write, and ReadOnly that all members must.
	IsOpaque, ReadOnly bool
}

// A place is a kind of map, and the member that the operator talks to.
type place struct {
	name                                     string
	partitioned, tagged, versioned, unopened bool
}

var places = []place{
	{name: "plain"},
	{name: "partitioned", partitioned: true},
	{name: "sessions", tagged: true},
	{name: "partitioned-sessions", partitioned: true, tagged: true},
	{name: "versioned", versioned: true},
	{name: "unopened", unopened: true},
	{name: "unopened-versioned", unopened: true, versioned: true},
	{name: "unopened-sessions", unopened: true, tagged: true},
}

// A route is a way to write JSON to the key k. It returns the request's path below the map's entries.
type route func(text string, old imdgo.Version) (method, path, body string)

var routes = []route{
	func(text string, _ imdgo.Version) (string, string, string) { return http.MethodPut, "/k", text },
	func(text string, old imdgo.Version) (string, string, string) { // as the console does
		return http.MethodPost, ":set", fmt.Sprintf(`{"key":"k","if_version":"%d","value":%s}`, old, text)
	},
}

// Run performs the family's writes. newAPI returns the management API of a cache, without authentication.
func (f Family[V]) Run(t *testing.T, newAPI func(*imdgo.Cache) http.Handler) {
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		for _, p := range places {
			if p.versioned && reflect.TypeFor[V]().Kind() == reflect.Interface {
				continue // a map of any takes no version
			}
			s := &scene[V]{T: t, Family: f, place: p, cluster: c, api: newAPI(c.Node("n1").Cache)}
			if p.unopened {
				s.api = newAPI(c.Node("n3").Cache)
			}
			s.writer = s.open("n1", 7)
			s.reader = s.open("n2", 7)
			for _, r := range routes {
				s.tryAll(r)
			}
		}
	})
}

// handle is a Map or a PartitionedMap.
type handle[V any] interface {
	GetEntry(context.Context, string, ...imdgo.ReadOption) (imdgo.Entry[V], error)
	Set(context.Context, string, V, ...imdgo.WriteOption) error
}

// A scene is a family in one place.
type scene[V any] struct {
	*testing.T
	Family[V]
	place
	cluster        *imdgotest.Cluster
	api            http.Handler
	writer, reader handle[V]
}

func (s *scene[V]) check(err error) {
	s.Helper()
	if err != nil {
		s.Fatalf("%s: %v", s.name, err)
	}
}

func (s *scene[V]) open(node string, version imdgo.SchemaVersion) (m handle[V]) {
	opts := append([]imdgo.MapOption{}, s.Options...)
	if s.tagged {
		opts = append(opts, imdgo.Authoritative(), imdgo.TagsFunc(func(string, V) []string { return []string{s.name} }))
	}
	if s.versioned {
		opts = append(opts, version)
	}
	var err error
	if s.partitioned {
		m, err = imdgo.OpenPartitionedMap[string, V](s.cluster.Node(node).Cache, s.name, opts...)
	} else {
		m, err = imdgo.OpenMap[string, V](s.cluster.Node(node).Cache, s.name, opts...)
	}
	s.check(err)
	return m
}

func (s *scene[V]) send(method, path, body string) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	s.api.ServeHTTP(w, httptest.NewRequest(method, "/v1/maps/"+s.name+"/entries"+path, strings.NewReader(body)))
	return w
}

func (s *scene[V]) read(m handle[V]) (imdgo.Entry[V], error) {
	return m.GetEntry(s.Context(), "k", imdgo.Linearizable)
}

// An attempt is one write.
type attempt[V any] struct {
	old       V
	text      string // empty for what a read shows, which must leave the value as it is
	want      *V     // nil if the write must be refused
	mayRefuse bool
}

func (s *scene[V]) tryAll(r route) {
	first := s.Values[0]
	for _, v := range s.Values {
		s.try(r, attempt[V]{old: v})
	}
	for _, v := range s.Lossy {
		s.try(r, attempt[V]{old: v, mayRefuse: true})
	}
	for text, want := range s.Edits {
		s.try(r, attempt[V]{old: first, text: text, want: &want})
	}
	for text, want := range s.NeedsType {
		s.try(r, attempt[V]{old: first, text: text, want: &want, mayRefuse: s.unopened})
	}
	for _, text := range s.Wrong {
		s.try(r, attempt[V]{old: first, text: text})
	}
}

func (s *scene[V]) try(r route, a attempt[V]) {
	s.check(s.writer.Set(s.Context(), "k", a.old))
	before, err := s.read(s.reader)
	s.check(err)
	if a.text == "" {
		a.text = s.send(http.MethodGet, "/k?consistency=linearizable", "").Body.String()
		a.want = &before.Value
	}
	if s.ReadOnly {
		a.want = nil
	}
	a.mayRefuse = a.mayRefuse || a.want == nil || (s.unopened && (s.tagged || s.IsOpaque))
	var shown struct {
		Editable bool
		Blocker  string `json:"edit_blocker"`
	}
	got := s.send(http.MethodPost, ":get", `{"key":"k","format":"none","linearizable":true}`)
	s.check(json.Unmarshal(got.Body.Bytes(), &shown))

	method, path, body := r(a.text, before.Version)
	w := s.send(method, path, body)
	var fault string
	switch isRefused := w.Code >= http.StatusMultipleChoices; {
	case shown.Editable == (shown.Blocker != ""), shown.Editable && s.ReadOnly, !shown.Editable && !isRefused:
		fault = fmt.Sprintf("a read has reported %+v", shown)
	case isRefused:
		fault = s.judgeRefusal(w, a, before.Version)
	default:
		fault = s.judgeSuccess(a)
	}
	if fault != "" {
		s.Errorf("%s: %s %.70s over %.70s: %s; the response was %d %s", s.name, method, a.text, fmt.Sprint(a.old),
			fault, w.Code, w.Body)
	}
}

func (s *scene[V]) judgeRefusal(w *httptest.ResponseRecorder, a attempt[V], old imdgo.Version) (fault string) {
	var problem struct{ Detail, Applied string }
	s.check(json.Unmarshal(w.Body.Bytes(), &problem))
	after, err := s.read(s.reader)
	switch {
	case w.Code >= http.StatusInternalServerError, problem.Detail == "", problem.Applied != "no":
		return "the refusal is unclear"
	case err != nil, after.Version != old:
		return fmt.Sprintf("the entry has changed to %v, %v", after, err)
	case !a.mayRefuse:
		return "the write must succeed"
	}
	return ""
}

func (s *scene[V]) judgeSuccess(a attempt[V]) (fault string) {
	after, err := s.read(s.reader)
	if err != nil || a.want == nil || !isSame(after.Value, *a.want) {
		return fmt.Sprintf("the program reads %#v, %v", after.Value, err)
	}
	if s.tagged {
		s.check(s.cluster.Node("n2").Cache.DeleteTags(s.Context(), s.name))
		if _, err := s.read(s.reader); err == nil {
			return "the entry has lost its tag"
		}
	}
	if s.versioned {
		if _, err := s.read(s.open("n2", 8)); err == nil {
			return "the entry has lost its schema version"
		}
	}
	return ""
}

// isSame is like reflect.DeepEqual, except that NaN equals itself.
func isSame(a, b any) bool {
	text := fmt.Sprintf("%T %#v", a, a)
	return reflect.DeepEqual(a, b) || (strings.Contains(text, "NaN") && text == fmt.Sprintf("%T %#v", b, b))
}
