package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"strings"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/inelpandzic/imdgo/internal/manage/openapi"
)

// A printer writes to standard output or standard error. Keys, names and events are untrusted, and may
// contain control characters that a terminal would execute, so the printer's methods escape them. It does
// not implement io.Writer, so that the escaping cannot be bypassed by accident.
type printer struct {
	out        io.Writer
	isTerminal bool
}

func newPrinter(out io.Writer) printer {
	f, ok := out.(*os.File)
	if !ok {
		return printer{out: out}
	}
	info, err := f.Stat()
	return printer{out, err == nil && info.Mode()&os.ModeCharDevice != 0}
}

// printf is like fmt.Fprintf, but escapes its arguments.
func (p printer) printf(format string, args ...any) error {
	safe := make([]any, len(args))
	for i, arg := range args {
		switch arg := arg.(type) {
		case string:
			safe[i] = escape(arg)
		case []byte:
			safe[i] = escape(string(arg))
		case error:
			safe[i] = escape(arg.Error())
		default:
			safe[i] = arg
		}
	}
	_, err := fmt.Fprintf(p.out, format, safe...)
	return err
}

// write writes data unchanged, unless the output is a terminal.
func (p printer) write(data []byte) error {
	if p.isTerminal {
		lines := strings.Split(string(data), "\n")
		for i := range lines {
			lines[i] = escape(lines[i])
		}
		data = []byte(strings.Join(lines, "\n"))
	}
	_, err := p.out.Write(data)
	return err
}

// writeKey writes a key in a form that other commands accept as an argument. shown is the key as escaped by
// openapi.Escape. The key is terminated by a newline, or by a NUL byte if zero is set.
//
// A terminal receives the escaped form. A pipe or file receives the original bytes, unless they could be
// mistaken for an escaped key or contain control characters (with zero, only NUL): a newline would split
// the key, and the output of a pipeline often ends up on a terminal.
func (p printer) writeKey(shown string, zero bool) {
	key := openapi.Unescape(shown)
	end := "\n"
	isUnsafe := unicode.IsControl
	if zero {
		end = "\x00"
		isUnsafe = func(r rune) bool { return r == 0 }
	}
	if p.isTerminal || strings.ContainsFunc(key, isUnsafe) || openapi.Unescape(key) != key {
		key = shown
	}
	p.write([]byte(key + end))
}

// show prints a result as JSON or as text. Only show knows the format, so the format cannot affect a
// command's behavior or exit code.
func (c *cli) show(result any, text func(to printer)) error {
	var b bytes.Buffer
	to := printer{&b, c.stdout.isTerminal}
	if c.json {
		line, err := json.Marshal(result)
		if err != nil {
			return err
		}
		to.printf("%s\n", line)
	} else {
		text(to)
	}
	_, err := b.WriteTo(c.stdout.out)
	return err
}

// finishWrite prints the empty result of a write if err is nil, and returns err.
func (c *cli) finishWrite(err error) error {
	if err == nil {
		// Ignore output errors: a failure exit code would tell scripts that nothing was changed.
		_ = c.show(struct{}{}, func(printer) {})
	}
	return err
}

// escape replaces characters that a terminal could execute or hide. It uses JSON's escape sequences, so it
// preserves the meaning of a JSON value.
func escape(text string) string {
	var b strings.Builder
	for i, r := range text {
		if _, size := utf8.DecodeRuneInString(text[i:]); r == utf8.RuneError && size == 1 {
			fmt.Fprintf(&b, `\x%02x`, text[i]) // invalid UTF-8 never occurs in JSON
			continue
		}
		if unicode.IsPrint(r) {
			b.WriteRune(r)
			continue
		}
		for _, unit := range utf16.Encode([]rune{r}) {
			fmt.Fprintf(&b, `\u%04x`, unit)
		}
	}
	return b.String()
}
