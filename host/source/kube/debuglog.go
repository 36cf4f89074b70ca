package kube

import (
	"context"
	"log/slog"
)

// debugLog is a slog.Handler that lowers client-go's log records to debug level, because client-go logs every attempt of
// every watch.
type debugLog struct{ slog.Handler }

func (d debugLog) Enabled(ctx context.Context, _ slog.Level) bool {
	return d.Handler.Enabled(ctx, slog.LevelDebug)
}

func (d debugLog) Handle(ctx context.Context, r slog.Record) error {
	if !d.Enabled(ctx, r.Level) { // client-go logs errors without asking Enabled first
		return nil
	}
	r.Level = slog.LevelDebug
	return d.Handler.Handle(ctx, r)
}

func (d debugLog) WithAttrs(attrs []slog.Attr) slog.Handler {
	return debugLog{d.Handler.WithAttrs(attrs)}
}
func (d debugLog) WithGroup(name string) slog.Handler { return debugLog{d.Handler.WithGroup(name)} }
