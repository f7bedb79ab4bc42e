package node

import (
	"context"
	"log/slog"
	"strings"
	"time"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/proof/life/record"
)

// recordExceptions is an option that records the two announcements after which a fold may show a batch in part.
func (n *node) recordExceptions(c *fold.Config) {
	note := func(kind record.Kind) {
		now := time.Now()
		n.add(record.Record{Kind: kind, Start: now, End: now})
	}
	c.Events.RepairStarted = func(error) { note(record.Repair) }
	c.Logger = slog.New(behindHandler{Handler: c.Logger.Handler(), behind: func() { note(record.Behind) }})
}

// behindHandler passes a log on, and calls behind for the warning that a batch may show in part.
type behindHandler struct {
	slog.Handler
	behind func()
}

func (h behindHandler) Handle(ctx context.Context, r slog.Record) error {
	if strings.Contains(r.Message, "may show in part") {
		h.behind()
	}
	return h.Handler.Handle(ctx, r)
}

func (h behindHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return behindHandler{Handler: h.Handler.WithAttrs(attrs), behind: h.behind}
}
