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

// printer writes to standard output or to standard error. Keys, names and events come from users
// and from other machines, and a terminal executes control characters. So a printer is no
// io.Writer, and its methods escape texts.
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

// printf is fmt.Fprintf with escaped arguments.
func (p printer) printf(format string, args ...any) error {
	safe := make([]any, len(args))
	for i, arg := range args {
		switch arg := arg.(type) {
		case string:
			safe[i] = escaped(arg)
		case []byte:
			safe[i] = escaped(string(arg))
		case error:
			safe[i] = escaped(arg.Error())
		default:
			safe[i] = arg
		}
	}
	_, err := fmt.Fprintf(p.out, format, safe...)
	return err
}

// write writes data for other programs. It changes the data only if a person looks at them.
func (p printer) write(data []byte) error {
	if p.isTerminal {
		lines := strings.Split(string(data), "\n")
		for i := range lines {
			lines[i] = escaped(lines[i])
		}
		data = []byte(strings.Join(lines, "\n"))
	}
	_, err := p.out.Write(data)
	return err
}

// key writes a key, which is in the form of openapi.Escape, so that the commands read it as the
// same key. A pipe gets the exact bytes, except for control characters: a line break would make two
// keys of one, and many pipes end on a terminal. With zero, a zero byte ends each key instead.
func (p printer) key(shown string, zero bool) {
	key, end, isUnsafe := openapi.Unescape(shown), "\n", unicode.IsControl
	if zero {
		end, isUnsafe = "\x00", func(r rune) bool { return r == 0 }
	}
	if p.isTerminal || strings.ContainsFunc(key, isUnsafe) || openapi.Unescape(key) != key {
		key = shown
	}
	p.write([]byte(key + end))
}

// show prints a result as JSON or as text. No other function knows the format, so the format cannot
// change what a command does, or its exit code.
func (c *cli) show(result any, text func(to printer)) error {
	var b bytes.Buffer
	to := printer{&b, c.stdout.isTerminal}
	if !c.json {
		text(to)
	} else if line, err := json.Marshal(result); err != nil {
		return err
	} else {
		to.printf("%s\n", line)
	}
	_, err := b.WriteTo(c.stdout.out)
	return err
}

// done prints the result of a change.
func (c *cli) done(err error) error {
	if err == nil {
		_ = c.show(struct{}{}, func(printer) {}) // an error would say that nothing was changed
	}
	return err
}

// escaped returns a text with a visible form of all characters that a terminal could execute or
// hide. The form is that of JSON, so escaped does not change the meaning of a JSON value.
func escaped(text string) string {
	var b strings.Builder
	for i, r := range text {
		if _, size := utf8.DecodeRuneInString(text[i:]); r == utf8.RuneError && size == 1 {
			fmt.Fprintf(&b, `\x%02x`, text[i]) // never in JSON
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
