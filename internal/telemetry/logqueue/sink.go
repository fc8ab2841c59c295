package logqueue

import (
	"cmp"
	"context"
	"log/slog"
	"reflect"
	"strings"

	"github.com/hashicorp/go-hclog"
)

// A Sink is the application's logger. Its methods may block or panic.
type Sink interface {
	Enabled(hclog.Level) bool
	Write(Record)
}

// Slog is the [Sink] for a logger of package slog.
type Slog struct {
	Logger *slog.Logger // nil selects the current slog.Default
}

func (s Slog) handler() slog.Handler { return cmp.Or(s.Logger, slog.Default()).Handler() }

// Enabled implements [Sink]. A program that has not configured slog gets only warnings and errors.
func (s Slog) Enabled(level hclog.Level) bool {
	if s.Logger == nil && level < hclog.Warn && isBuiltin(s.handler()) {
		return false
	}
	return s.handler().Enabled(context.Background(), slogLevel(level))
}

// Write implements [Sink].
func (s Slog) Write(r Record) {
	record := slog.NewRecord(r.Time, slogLevel(r.Level), r.Message, 0)
	record.Add("logger", strings.TrimSuffix("imdgo."+r.Name, "."))
	record.Add(r.Args...)
	_ = s.handler().Handle(context.Background(), record) // as in slog.Logger, there is nowhere to report it
}

// isBuiltin reports whether h is package slog's built-in default handler. Comparing it with a slog.Default() saved
// at initialization would not work, because another package's init may already have called SetDefault.
func isBuiltin(h slog.Handler) bool { return reflect.TypeOf(h).String() == "*slog.defaultHandler" }

func slogLevel(level hclog.Level) slog.Level {
	switch level {
	case hclog.Trace, hclog.Debug:
		return slog.LevelDebug
	case hclog.Warn:
		return slog.LevelWarn
	case hclog.Error:
		return slog.LevelError
	}
	return slog.LevelInfo
}

// Hclog is the [Sink] for a logger of package hclog.
type Hclog struct{ Logger hclog.Logger }

// Enabled implements [Sink].
func (s Hclog) Enabled(level hclog.Level) bool {
	_, hasSinks := s.Logger.(hclog.InterceptLogger) // each sink has a level of its own
	return hasSinks || level > hclog.Debug || s.Logger.IsDebug() || s.Logger.IsTrace()
}

// Write implements [Sink].
func (s Hclog) Write(r Record) {
	logger := s.Logger
	if r.Name != "" {
		logger = logger.Named(r.Name)
	}
	switch r.Level { // a logger that wraps another usually overrides these methods, and not Log
	case hclog.Debug:
		logger.Debug(r.Message, r.Args...)
	case hclog.Info:
		logger.Info(r.Message, r.Args...)
	case hclog.Warn:
		logger.Warn(r.Message, r.Args...)
	case hclog.Error:
		logger.Error(r.Message, r.Args...)
	default:
		logger.Log(r.Level, r.Message, r.Args...)
	}
}
