package admin

import (
	"encoding/json"
	"fmt"
	"maps"
	"mime"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"
)

// document is the part of the OpenAPI document that responses are validated against.
type document struct {
	Paths      map[string]map[string]operation
	Components struct{ Schemas map[string]*schema }
}

type operation struct {
	Parameters []struct{ Name, In string }
	Responses  map[string]struct {
		Content map[string]struct{ Schema *schema }
	}
}

// schema holds the JSON Schema keywords that the document uses.
type schema struct {
	Ref                  string `json:"$ref"`
	Type                 any
	Required             []string
	Properties           map[string]*schema
	AdditionalProperties any
	Items                *schema
	Enum                 []any
	Format, Pattern      string
	Minimum, Maximum     *float64
}

func loadDocument(t testing.TB) *document {
	t.Helper()
	d := new(document)
	if err := json.Unmarshal(openAPI, d); err != nil {
		t.Fatal(err)
	}
	return d
}

// check returns an error if a value does not match a schema.
func (d *document) check(s *schema, v any, at string) error {
	if s.Ref != "" {
		s = d.Components.Schemas[s.Ref[strings.LastIndexByte(s.Ref, '/')+1:]]
	}
	kind := map[bool]string{true: "null"}[v == nil]
	switch v := v.(type) {
	case bool:
		kind = "boolean"
	case string:
		kind = "string"
		if s.Format == "date-time" {
			if _, err := time.Parse(time.RFC3339Nano, v); err != nil {
				return fmt.Errorf("%s: %w", at, err)
			}
		}
		if s.Pattern != "" && !regexp.MustCompile(s.Pattern).MatchString(v) {
			return fmt.Errorf("%s is %q, which does not match %s", at, v, s.Pattern)
		}
	case float64:
		kind = "number"
		if v == float64(int64(v)) {
			kind = "integer"
		}
		if s.Minimum != nil && v < *s.Minimum || s.Maximum != nil && v > *s.Maximum {
			return fmt.Errorf("%s is %v, which is out of range", at, v)
		}
	case []any:
		kind = "array"
		for i := range v {
			if err := d.check(s.Items, v[i], fmt.Sprintf("%s[%d]", at, i)); err != nil {
				return err
			}
		}
	case map[string]any:
		kind = "object"
		for _, name := range s.Required {
			if _, there := v[name]; !there {
				return fmt.Errorf("%s lacks the required property %q", at, name)
			}
		}
		for name := range v {
			if p := s.Properties[name]; p != nil {
				if err := d.check(p, v[name], at+"."+name); err != nil {
					return err
				}
			} else if s.AdditionalProperties == false {
				return fmt.Errorf("%s has %q, which is not in the document", at, name)
			}
		}
	}
	types, several := s.Type.([]any)
	if !several && s.Type != nil {
		types = []any{s.Type}
	}
	if len(types) > 0 && !slices.Contains(types, any(kind)) &&
		!(kind == "integer" && slices.Contains(types, any("number"))) {
		return fmt.Errorf("%s is a %s, not %v", at, kind, types)
	}
	if len(s.Enum) > 0 && !slices.Contains(s.Enum, v) {
		return fmt.Errorf("%s is %v, not one of %v", at, v, s.Enum)
	}
	return nil
}

// checkResponse fails the test if a response does not conform to the document.
func (d *document) checkResponse(t testing.TB, pattern string, r *http.Response, body []byte) {
	t.Helper()
	method, path, _ := strings.Cut(strings.Replace(pattern, "...", "", 1), " ")
	o, documented := d.Paths[path][strings.ToLower(method)]
	if !documented {
		t.Errorf("%s is not in the document", pattern)
		return
	}
	response, ok := o.Responses[fmt.Sprint(r.StatusCode)]
	if !ok {
		response = o.Responses[fmt.Sprint(r.StatusCode/100, "XX")]
	}
	kind, _, _ := mime.ParseMediaType(r.Header.Get("Content-Type"))
	content, ok := response.Content[kind]
	if !ok && (kind != "" || len(response.Content) > 0) {
		t.Errorf("%s: status %d with the type %q, which is not in the document: %s", pattern, r.StatusCode, kind, body)
	}
	if len(body) == 0 || content.Schema == nil || !strings.HasSuffix(kind, "json") {
		return
	}
	var v any
	if err := json.Unmarshal(body, &v); err != nil {
		t.Errorf("%s: invalid JSON in response: %v: %s", pattern, err, body)
		return
	}
	if err := d.check(content.Schema, v, "the response"); err != nil {
		t.Errorf("%s: status %d: %v: %s", pattern, r.StatusCode, err, body)
	}
}

func TestEveryRouteIsDocumented(t *testing.T) {
	d := loadDocument(t)
	documented := 0
	for _, operations := range d.Paths {
		documented += len(operations)
	}
	routes := new(handler).routes()
	for _, r := range routes {
		method, path, _ := strings.Cut(strings.Replace(r.pattern, "...", "", 1), " ")
		o, ok := d.Paths[path][strings.ToLower(method)]
		if !ok {
			t.Errorf("%s is not in the document", r.pattern)
			continue
		}
		var query []string
		for _, p := range o.Parameters {
			if p.In == "query" {
				query = append(query, p.Name)
			}
		}
		slices.Sort(query)
		if taken := slices.Sorted(slices.Values(r.query)); !slices.Equal(taken, query) {
			t.Errorf("%s accepts the parameters %q, but the document lists %q", r.pattern, taken, query)
		}
	}
	if documented != len(routes) {
		t.Errorf("the document has %d operations, and there are %d routes", documented, len(routes))
	}
}

func TestSchemaFindsDifferences(t *testing.T) {
	d := loadDocument(t)
	for text, valid := range map[string]bool{
		`{"name":"a","scope":"","timestamps":[1],"min":[1],"mean":[1.5],"max":[2]}`:             true,
		`{"name":"a","scope":"","timestamps":[1],"min":[1],"mean":[1.5]}`:                       false,
		`{"name":"a","scope":"","timestamps":[1.5],"min":[1],"mean":[1.5],"max":[2]}`:           false,
		`{"name":"a","scope":"","timestamps":[1],"min":[1],"mean":[1.5],"max":[2],"other":1}`:   false,
		`{"name":"a","scope":null,"timestamps":[1],"min":[1],"mean":[1.5],"max":[2],"other":1}`: false,
	} {
		var v any
		_ = json.Unmarshal([]byte(text), &v)
		if err := d.check(d.Components.Schemas["Series"], v, "it"); (err == nil) != valid {
			t.Errorf("check(%s) = %v, want valid = %v", text, err, valid)
		}
	}
}

// client sends requests to a handler, and validates each response against the document.
type client struct {
	testing.TB
	http.Handler
	document *document
	header   http.Header
}

func newClient(t testing.TB, h http.Handler) *client {
	return &client{TB: t, Handler: h, document: loadDocument(t), header: make(http.Header)}
}

// with returns a copy of c that sends an additional header.
func (c client) with(name, value string) *client {
	c.header = c.header.Clone()
	c.header.Set(name, value)
	return &c
}

// do sends a request such as "GET /v1/status", and fails the test unless the response has the given status.
func (c *client) do(request, body string, status int) (http.Header, string) {
	c.Helper()
	method, path, _ := strings.Cut(request, " ")
	r := httptest.NewRequest(method, path, strings.NewReader(body))
	r.Host = "localhost:6801"
	maps.Copy(r.Header, c.header)
	w := roundTrip(c.Handler, r)
	result := w.Result()
	if result.StatusCode != status {
		c.Errorf("%s %s: status %d, want %d: %s", request, body, result.StatusCode, status, w.Body)
	}
	if h, ok := c.Handler.(*handler); ok {
		if _, pattern := h.mux.Handler(r); pattern != "" {
			c.document.checkResponse(c, pattern, result, w.Body.Bytes())
		}
	}
	return result.Header, w.Body.String()
}

// get sends a GET request and decodes the response into v.
func (c *client) get(path string, v any) {
	c.Helper()
	_, body := c.do("GET "+path, "", http.StatusOK)
	if err := json.Unmarshal([]byte(body), v); err != nil {
		c.Fatalf("GET %s: %v: %s", path, err, body)
	}
}
