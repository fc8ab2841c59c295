package admin

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strconv"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/kv"
)

// problem is an error response in the format of RFC 9457.
type problem struct {
	Type   string `json:"type"`
	Title  string `json:"title"`
	Status int    `json:"status"`
	Detail string `json:"detail"`
	// Applied is "no" or "unknown" for a failed write, and empty for a read.
	Applied string `json:"applied,omitempty"`
	// Version is the entry's current version after a conflict, or 0 if the entry does not exist.
	Version *uint64 `json:"version,omitempty,string"`

	retry bool // send Retry-After
}

// Error implements error.
func (p problem) Error() string { return p.Detail }

func invalid(format string, args ...any) error {
	detail := errs.Shorten(fmt.Errorf(format, args...)).Error()
	return problem{Status: http.StatusBadRequest, Type: "imdgo:invalid", Detail: detail}
}

// conflict returns the error for a failed conditional write, given the entry's current version.
func conflict(current uint64) error {
	detail := fmt.Sprintf("version mismatch: the current version is %d", current)
	if current == 0 {
		detail = "version mismatch: there is no such entry"
	}
	return problem{
		Status:  http.StatusPreconditionFailed,
		Type:    "imdgo:version-mismatch",
		Detail:  detail,
		Applied: "no",
		Version: &current,
	}
}

// errorStatuses maps the cache's errors to HTTP statuses. The first match wins.
var errorStatuses = []struct {
	err    error
	status int
	name   string
}{
	{imdgo.ErrUnknownOutcome, http.StatusGatewayTimeout, "unknown-outcome"},
	{imdgo.ErrNotFound, http.StatusNotFound, "not-found"},
	{imdgo.ErrNoLeader, http.StatusServiceUnavailable, "no-leader"},
	{imdgo.ErrTimeout, http.StatusServiceUnavailable, "timeout"},
	{errs.ErrCanceled, http.StatusServiceUnavailable, "timeout"}, // the client has gone, which is no server error
	{imdgo.ErrAborted, http.StatusConflict, "aborted"},
	{imdgo.ErrRejected, http.StatusConflict, "rejected"},
	{imdgo.ErrClosed, http.StatusServiceUnavailable, "closed"},
	{imdgo.ErrTooLarge, http.StatusRequestEntityTooLarge, "too-large"},
	{imdgo.ErrFull, http.StatusInsufficientStorage, "full"},
	{imdgo.ErrMapMismatch, http.StatusConflict, "map-mismatch"},
	{imdgo.ErrDiverged, http.StatusInternalServerError, "diverged"},
	{imdgo.ErrInvalid, http.StatusBadRequest, "invalid"},
}

// toProblem converts the error of a request to a problem.
func toProblem(err error, isWrite bool) problem {
	p := problem{Status: http.StatusInternalServerError, Type: "about:blank", Detail: err.Error()}
	if tooLarge, ok := errors.AsType[*http.MaxBytesError](err); ok {
		p.Status = http.StatusRequestEntityTooLarge
		p.Type = "imdgo:too-large"
		p.Detail = fmt.Sprintf("request body exceeds %d bytes", tooLarge.Limit)
	} else if !errors.As(err, &p) {
		for _, k := range errorStatuses {
			if errors.Is(err, k.err) {
				p.Status = k.status
				p.Type = "imdgo:" + k.name
				break
			}
		}
		p.retry = p.Status == http.StatusServiceUnavailable
	}
	if isWrite && p.Applied == "" {
		p.Applied = "no"
		if errors.Is(err, imdgo.ErrUnknownOutcome) || errors.As(err, new(*kv.PartialError)) {
			p.Applied = "unknown"
		}
	}
	return p
}

func writeProblem(w http.ResponseWriter, p problem) {
	p.Title = http.StatusText(p.Status)
	if p.Type == "" {
		p.Type = "about:blank"
	}
	w.Header().Set("Content-Type", "application/problem+json")
	if p.Status == http.StatusUnauthorized {
		w.Header().Set("WWW-Authenticate", `Bearer realm="imdgo"`)
	}
	if p.retry {
		w.Header().Set("Retry-After", strconv.Itoa(1))
	}
	w.WriteHeader(p.Status)
	_ = json.NewEncoder(w).Encode(p) // fails only if the client has disconnected
}

// writeJSON writes v as the response body.
func writeJSON(w http.ResponseWriter, v any) error {
	w.Header().Set("Content-Type", "application/json")
	e := json.NewEncoder(w)
	e.SetEscapeHTML(false)
	return e.Encode(v)
}
