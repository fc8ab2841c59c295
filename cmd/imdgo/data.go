package main

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"time"
	"unicode/utf8"

	"github.com/inelpandzic/imdgo/internal/manage"
	"github.com/inelpandzic/imdgo/internal/manage/openapi"
)

// mapSegment encodes a map name as a path segment that proxies do not rewrite.
func mapSegment(name string) string {
	return "~64-" + base64.RawURLEncoding.EncodeToString([]byte(name))
}

// call sends an entry request with the command's flags. key is in the escaped form that the user typed.
// result may be nil.
func (c *cli) call(action, key string, result any) error {
	call := c.entry
	encoded := base64.RawURLEncoding.EncodeToString([]byte(openapi.Unescape(key)))
	call.KeyBase64 = &encoded
	call.Search = true
	body, err := json.Marshal(call)
	if err != nil {
		return err
	}
	readField, isRead := map[string]string{"get": "ttl_ms", "list": "entries"}[action]
	return c.do(request{
		method:    http.MethodPost,
		path:      "/v1/maps/" + mapSegment(c.mapName) + "/entries:" + action,
		body:      body,
		isWrite:   !isRead,
		wantField: cmp.Or(readField, "applied"),
	}, result)
}

// get prints a value in a form that "imdgo set" accepts and stores as the same value.
func (c *cli) get(args []string) error {
	if c.stored {
		c.entry.Format = "stored"
	}
	var e openapi.Entry
	if err := c.call("get", args[0], &e); err != nil {
		return err
	}
	if e.Value == nil && !c.stored {
		return errors.New("value cannot be represented as JSON: use -stored to print its bytes")
	}
	if c.stdout.isTerminal && !c.json && e.Age != nil && e.TagCount != nil { // a script may merge both outputs
		age := time.Duration(*e.Age) * time.Millisecond
		c.stderr.printf("age %v, %s\n", age.Truncate(time.Second), countOf(*e.TagCount, "tag"))
	}
	return c.show(e, func(to printer) {
		var text string
		var binary struct{ Base64 []byte }
		isText := json.Unmarshal(e.Value, &text) == nil
		_ = json.Unmarshal(e.Value, &binary)
		reencoded, _ := json.Marshal(map[string][]byte{"base64": binary.Base64})
		switch {
		case e.Value == nil:
			to.write(e.Stored)
		case !to.isTerminal && bytes.Equal(reencoded, e.Value) && !utf8.Valid(binary.Base64):
			to.write(binary.Base64)
		case !to.isTerminal && e.Raw && isText:
			to.write([]byte(text))
		default:
			to.printf("%s\n", []byte(e.Value))
		}
	})
}

// maxInput exceeds the largest value that the management API accepts.
const maxInput = 4 << 20

// readStdin reads standard input until EOF, or until the user interrupts the command.
func (c *cli) readStdin() ([]byte, error) {
	var b bytes.Buffer
	done := make(chan error, 1)
	go func() { // a terminal read cannot be canceled, so this may run until the process exits
		_, err := b.ReadFrom(http.MaxBytesReader(nil, io.NopCloser(c.stdin), maxInput))
		done <- err
	}()
	select {
	case err := <-done:
		return b.Bytes(), err
	case <-c.ctx.Done():
		return nil, c.ctx.Err()
	}
}

// input returns the value of "imdgo set KEY [VALUE]".
func (c *cli) input(args []string) ([]byte, error) {
	if len(args) == 2 && args[1] != "-" {
		return []byte(args[1]), nil
	}
	value, err := c.readStdin()
	if err != nil {
		return nil, fmt.Errorf("reading the value from standard input: %w", err)
	}
	if len(value) == 0 { // the previous command in the pipeline may have failed
		return nil, usageError{errors.New(`standard input is empty; for an empty value, pass ""`)}
	}
	return value, nil
}

func (c *cli) set(args []string) (err error) {
	c.entry.Input, err = c.input(args)
	if err != nil {
		return err
	}
	if c.text && utf8.Valid(c.entry.Input) {
		c.entry.Value, _ = json.Marshal(string(c.entry.Input)) // marshaling a string cannot fail
		c.entry.Input = nil
	}
	var outcome openapi.Outcome
	err = c.call("set", args[0], &outcome)
	if outcome.Warning != "" {
		c.stderr.printf("imdgo set: the entry is stored, but %s\n", outcome.Warning)
	}
	return c.finishWrite(err)
}

// del deletes keys. If a key does not exist, del reports that and continues, since the entry may have just
// expired.
func (c *cli) del(keys []string) (result error) {
	if c.entry.IfVersion != nil && len(keys) > 1 {
		return usageError{fmt.Errorf("-if-version requires one key, got %d", len(keys))}
	}
	for i, key := range keys {
		var p *problem
		err := c.call("delete", key, nil)
		switch {
		case errors.As(err, &p) && p.exitCode() == exitNotFound:
			result = exitError(c.report("del", err))
		case err != nil && i > 0:
			return fmt.Errorf("deleting %.80q, after %d of %d keys: %w", key, i, len(keys), err)
		case err != nil:
			return err
		}
	}
	return c.finishWrite(result)
}

// invalidateTags removes entries by tag. A pending invalidation is not reported as a success, because it is
// lost if the member crashes.
func (c *cli) invalidateTags(tags []string) error {
	if c.mapName != "" {
		return usageError{errors.New("-m is not supported, because tags apply to all maps")}
	}
	var req openapi.TagsRequest
	for _, tag := range tags {
		req.TagsBase64 = append(req.TagsBase64, base64.RawURLEncoding.EncodeToString([]byte(openapi.Unescape(tag))))
	}
	body, err := json.Marshal(req)
	if err != nil {
		return err
	}
	var outcome openapi.Outcome
	err = c.do(request{
		method:       http.MethodPost,
		path:         "/v1/tags:invalidate",
		body:         body,
		isWrite:      true,
		wantField:    "applied",
		mayBePending: true,
	}, &outcome)
	if err == nil && outcome.Applied == "pending" {
		c.stderr.printf("imdgo invalidate-tags: invalidation is still pending: %s keeps retrying it, and other "+
			"members may serve the entries until then; it is safe to run this command again\n", c.addr)
		return exitError(exitUnknownOutcome)
	}
	return c.finishWrite(err)
}

// clear deletes all entries of a map. Unlike other commands, it does not treat an empty name as the default
// map, because the name may come from an unset shell variable.
func (c *cli) clear(args []string) error {
	names := slices.DeleteFunc(append(args, c.mapName), func(name string) bool { return name == "" })
	names = slices.Compact(names)
	if c.defaultMap {
		names = append(names, "")
	}
	if len(names) != 1 {
		return usageError{errors.New("specify exactly one map, or pass -default for the default map")}
	}
	segment := mapSegment(names[0])
	return c.finishWrite(c.do(request{
		method:  http.MethodDelete,
		path:    "/v1/maps/" + segment + "/entries",
		header:  map[string]string{"X-Imdgo-Confirm": segment},
		isWrite: true,
	}, nil))
}

func (c *cli) ttl(args []string) error {
	var e openapi.Entry
	c.entry.Format = "none"
	if err := c.call("get", args[0], &e); err != nil {
		return err
	}
	return c.show(e, func(to printer) {
		if e.TTL == nil {
			to.printf("none\n")
		} else {
			to.printf("%v\n", time.Duration(*e.TTL)*time.Millisecond)
		}
	})
}

func (c *cli) expire(args []string) error {
	if err := c.parseTTL(args[1]); err != nil {
		return usageError{err}
	}
	return c.finishWrite(c.call("expire", args[0], nil))
}

func (c *cli) keys([]string) error {
	if c.limit < 1 {
		return usageError{fmt.Errorf("-limit %d: must be at least 1", c.limit)}
	}
	for found := 0; c.all || found < c.limit; {
		c.entry.Limit = manage.MaxScan
		if !c.all {
			c.entry.Limit = min(c.limit-found, manage.MaxScan)
		}
		var page openapi.Page
		if err := c.call("list", c.prefix, &page); err != nil {
			return err
		}
		for _, e := range page.Entries {
			key := cmp.Or(e.KeyEscaped, e.Key)
			if err := c.show(e, func(to printer) { to.writeKey(key, c.nulTerminated) }); err != nil {
				return err
			}
		}
		found += len(page.Entries)
		if page.Done {
			if found == 0 && c.mapName == "" {
				c.stderr.printf("No matching keys in the default map. Use -m for another map; see imdgo maps.\n")
			}
			return nil
		}
		c.entry.Cursor = page.Cursor
	}
	c.stderr.printf("there are more keys: use -all, or a larger -limit\n")
	return nil
}
