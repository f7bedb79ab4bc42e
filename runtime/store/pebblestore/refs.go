package pebblestore

import (
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/typedfold/fold/runtime/store"
)

// closeWait is how long Close waits for running reads before it returns store.ErrBusy.
const closeWait = 250 * time.Millisecond

// refs counts readers. Pebble panics if it is used after Close or closed with a reader open.
type refs struct {
	n    atomic.Int64 // readers; far below zero once closing
	idle chan struct{}
	once sync.Once
}

const closing = -1 << 40

func (r *refs) acquire() error {
	if r.n.Add(1) < 0 {
		r.release()
		return store.ErrClosed
	}
	return nil
}

func (r *refs) release() {
	if r.n.Add(-1) == closing {
		select {
		case r.idleChan() <- struct{}{}:
		default:
		}
	}
}

func (r *refs) idleChan() chan struct{} {
	r.once.Do(func() { r.idle = make(chan struct{}, 1) })
	return r.idle
}

// close rejects new readers and waits briefly for existing ones. If some remain, it admits readers
// again and returns their number.
func (r *refs) close() int64 {
	idle := r.idleChan()
	r.n.Add(closing)
	limit := time.NewTimer(closeWait)
	defer limit.Stop()
	for {
		if r.n.Load() == closing {
			return 0
		}
		select {
		case <-idle:
		case <-limit.C:
			if open := r.n.Add(-closing); open > 0 {
				return open
			}
			r.n.Add(closing) // the last reader just left; wait for any that arrived meanwhile
			limit.Reset(closeWait)
		}
	}
}

// held keeps a value's memory and the store open until it is closed.
type held struct {
	refs   *refs
	closer io.Closer
}

var heldPool = sync.Pool{New: func() any { return new(held) }}

func hold(r *refs, c io.Closer) *held {
	h := heldPool.Get().(*held)
	h.refs, h.closer = r, c
	return h
}

// Close is called once, by Value.Release.
func (h *held) Close() error {
	r, c := h.refs, h.closer
	*h = held{}
	heldPool.Put(h)
	err := c.Close()
	r.release()
	return err
}
