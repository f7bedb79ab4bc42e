package fold

import (
	"context"
	"fmt"
	"iter"
	"log/slog"
	"sync"

	"github.com/typedfold/fold/internal/projection"
	"github.com/typedfold/fold/runtime/store"
)

// Rejected yields the rejection of every key whose newest value is rejected, table by table. For a projection it yields
// that of each record that was set aside, in order, with no Key and the record's number plus one as its Revision.
func (f *Fold) Rejected(ctx context.Context) iter.Seq2[*Rejection, error] {
	if f.rebuilder != nil {
		return f.setAside(ctx, store.WithPrefix([]byte{byte(projection.SpaceSetAside)}))
	}
	return func(yield func(*Rejection, error) bool) {
		for _, t := range f.sink.tables {
			for r, err := range (&view{t: t}).rejected(ctx) {
				if !yield(r, err) || err != nil {
					return
				}
			}
		}
	}
}

// Raw returns the store's records as of the snapshot, for tools that have no generated code. It is valid until Close.
func (s *Snapshot) Raw() store.Getter { return s.s }

// OnClose arranges for Close to call fn after the fold has stopped and before the store is closed. If Close is past that
// point, OnClose returns store.ErrClosed and fn is never called.
//
// Close calls the functions in order. Near the end of ShutdownTimeout it calls the rest at once, and then stops waiting.
func (f *Fold) OnClose(fn func()) error {
	c := &f.onClose
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.done {
		return fmt.Errorf("fold of bucket %q: %w", f.bucket, store.ErrClosed)
	}
	c.funcs = append(c.funcs, fn)
	return nil
}

// closeWith is like OnClose, for what may end before the fold does. Close calls such functions first, and concurrently. cancel
// takes fn back.
func (f *Fold) closeWith(fn func()) (cancel func(), err error) {
	c := &f.onClose
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.done {
		return func() {}, fmt.Errorf("fold of bucket %q: %w", f.bucket, store.ErrClosed)
	}
	if c.open == nil {
		c.open = map[*func()]bool{}
	}
	c.open[&fn] = true
	return func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		delete(c.open, &fn)
	}, nil
}

type closeFuncs struct {
	mu    sync.Mutex
	funcs []func()
	open  map[*func()]bool // of closeWith
	done  bool
}

// take returns the functions to call, in order, and refuses new ones.
func (c *closeFuncs) take() []func() {
	c.mu.Lock()
	funcs, open := c.funcs, c.open
	c.funcs, c.open, c.done = nil, nil, true
	c.mu.Unlock()
	closeOpen := func() {
		var all sync.WaitGroup
		for fn := range open {
			all.Go(*fn)
		}
		all.Wait()
	}
	return append([]func(){closeOpen}, funcs...)
}

// LogValue implements slog.LogValuer.
func (e *HaltError) LogValue() slog.Value { return slog.StringValue(e.Error()) }
