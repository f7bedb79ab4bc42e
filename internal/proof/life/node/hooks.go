package node

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/proof/life/record"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/life/v1/lifev1fold"
)

var errBug = errors.New("this release has a bug")

// hooks keeps a copy of the items, made only of what the hooks get.
type hooks struct {
	add func(record.Record)
	// fragile makes load fail on record.BreaksLoad.
	fragile bool

	mu   sync.Mutex
	rows map[string]record.Row // also those that were deleted
}

func newHooks(add func(record.Record), fragile bool) *hooks {
	return &hooks{add: add, fragile: fragile, rows: map[string]record.Row{}}
}

func (h *hooks) load(_ context.Context, rows lifev1fold.ItemRows) error {
	call := record.Record{Kind: record.Load, Start: time.Now(), View: &record.View{}}
	h.mu.Lock()
	defer h.mu.Unlock()
	clear(h.rows)
	for row, err := range rows {
		if err != nil {
			return err
		}
		if h.fragile && row.Value.GetStamp() == record.BreaksLoad {
			return errBug
		}
		key := row.Key.String()
		h.rows[key] = record.Row{Key: key, Rev: row.Rev.Seq(), Stamp: row.Value.GetStamp()}
	}
	for _, key := range record.ViewKeys {
		call.View.Rows = append(call.View.Rows, record.Row{Key: key, Rev: h.rows[key].Rev})
	}
	call.Finish(nil)
	h.add(call)
	return nil
}

func (h *hooks) apply(_ context.Context, events []lifev1fold.ItemEvent) error {
	call := record.Record{Kind: record.Apply, Start: time.Now()}
	for _, e := range events {
		if e.New.GetStamp() == record.BreaksApply {
			h.add(record.Record{Kind: record.Failed, Start: call.Start, End: call.Start})
			return errBug
		}
		call.Revisions = append(call.Revisions, e.Rev.Seq())
	}
	call.Finish(nil)
	h.add(call)

	// The copy changes last, so that a row which is read before the hook has returned is likely to be ahead of it.
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, e := range events {
		key := e.Key.String()
		h.rows[key] = record.Row{Key: key, Rev: e.Rev.Seq(), Stamp: e.New.GetStamp(), Deleted: e.Op != fold.OpPut}
	}
	return nil
}

// revision returns the last revision of the key that the hooks have got.
func (h *hooks) revision(key string) uint64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.rows[key].Rev
}

// all returns the rows that exist according to the hooks.
func (h *hooks) all() (rows []record.Row) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, row := range h.rows {
		if !row.Deleted {
			rows = append(rows, row)
		}
	}
	return rows
}
