package kvstream

import (
	"cmp"
	"log/slog"
)

// LoggerOwner is embedded by a bucket. It lets a node give the bucket its logger, without an exported method.
type LoggerOwner struct{ logger *slog.Logger }

func (o *LoggerOwner) setLogger(l *slog.Logger) { o.logger = l }

// SetLogger sets the logger of a bucket. It must be called before the bucket is used.
func SetLogger(bucket interface{ setLogger(*slog.Logger) }, l *slog.Logger) { bucket.setLogger(l) }

// LoggerOf returns the logger that was set, or slog.Default().
func LoggerOf(o *LoggerOwner) *slog.Logger { return cmp.Or(o.logger, slog.Default()) }
