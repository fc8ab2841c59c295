package errs

import (
	"fmt"
	"regexp"
	"strings"
)

// Suppose that a program passes a whole file where a name belongs. An error that quotes its input would then flood the
// log, and bury the cause, which follows the quote. So an error keeps only the start of a long quote.

// maxQuote is the length of a line, in bytes.
const maxQuote = 200

// quoted matches what the verb %q prints for a string.
const quoted = `"(?:[^"\\\n]|\\.)*"`

// quotes also matches the elements of a slice, as one quote.
var quotes = regexp.MustCompile(quoted + `(?: ` + quoted + `)*`)

// Quote formats a string or a slice of strings as the verb %q does, but returns at most a line.
func Quote(input any) string { return shortenQuotes(fmt.Sprintf("%q", input)) }

// Shorten returns an error that matches err, but whose text has at most a line of each quote. [Invalidf] and [Wrap]
// apply it, so the errors that pass through them may quote their input with %q.
func Shorten(err error) error {
	if err == nil || len(err.Error()) <= maxQuote {
		return err
	}
	return &shortened{err}
}

type shortened struct{ err error }

func (e *shortened) Error() string { return shortenQuotes(e.err.Error()) }
func (e *shortened) Unwrap() error { return e.err }

func shortenQuotes(text string) string { return quotes.ReplaceAllStringFunc(text, shortenQuote) }

// shortenQuote keeps the quotation marks in pairs, because its result may be shortened again.
func shortenQuote(quote string) string {
	if len(quote) <= maxQuote {
		return quote
	}
	start := strings.ToValidUTF8(quote[:maxQuote-1], "")
	start = strings.TrimRight(start, `\`) // it would escape the closing mark
	return quotes.FindString(start+`"`) + "…"
}
