package bucket

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/typedfold/fold/runtime/kv"
)

const (
	// slowRead is the duration of a read from which a link counts as slow.
	slowRead = SendWithin / 2
	// slowLinkLasts is how long a writer has its writes checked before it measures the link again.
	slowLinkLasts = 5 * time.Second
)

// ErrReadAgain means that nothing was stored, and that the writer must read the fence record again.
var ErrReadAgain = errors.New("the bucket may have been fenced since the writer last looked")

// FenceAbsence is a writer's knowledge that its bucket has no fence record. The zero value knows nothing. It is safe for concurrent use.
type FenceAbsence struct {
	mu   sync.Mutex
	last FenceRead
	// slowAt is when the first of the latest slow reads ended. It is zero if the last read was quick.
	slowAt time.Time
}

// FenceRead is a read that found no record. A write that relies on it carries it in its context.
type FenceRead struct {
	Began time.Time
	ended time.Time
	// SlowLink is true if the server must check that there is no record. Otherwise the write is subject to MaySend.
	SlowLink bool
}

type readKey struct{}

// FenceReadOf returns the read that the write with this context relies on, if any.
func FenceReadOf(ctx context.Context) (FenceRead, bool) {
	r, ok := ctx.Value(readKey{}).(FenceRead)
	return r, ok
}

// In returns the context of a write that relies on r.
func (r FenceRead) In(ctx context.Context) context.Context {
	return context.WithValue(ctx, readKey{}, r)
}

// Expired reports whether it is too late to send a write that relies on r.
func (r FenceRead) Expired() bool { return !r.SlowLink && !MaySend(time.Since(r.Began)) }

// Saw records a read that began at the given time and has just found no record. The link counts as slow after two slow reads in
// a row, since a single one is usually an outage that is over.
func (a *FenceAbsence) Saw(began time.Time) {
	a.mu.Lock()
	defer a.mu.Unlock()
	now := time.Now()
	switch {
	case now.Sub(began) < slowRead:
		a.slowAt = time.Time{}
	case a.slowAt.IsZero():
		a.slowAt = now
	}
	slowTwice := !a.slowAt.IsZero() && !began.Before(a.slowAt)
	if !began.Before(a.last.Began) {
		a.last = FenceRead{Began: began, ended: now, SlowLink: slowTwice}
	}
}

// Known reports whether the writer may call Send without reading the record first.
func (a *FenceAbsence) Known() bool {
	_, ok := a.current()
	return ok
}

func (a *FenceAbsence) current() (FenceRead, bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.last.SlowLink {
		return a.last, time.Since(a.last.ended) < slowLinkLasts
	}
	return a.last, !a.last.Expired()
}

// Send calls write with a context that carries the last read. It returns ErrReadAgain if that read is too old, or if the bucket
// has found a record.
func (a *FenceAbsence) Send(ctx context.Context, write func(context.Context) error) error {
	read, ok := a.current()
	if !ok {
		return ErrReadAgain
	}
	err := write(read.In(ctx))
	if !errors.Is(err, ErrReadAgain) && !errors.Is(err, kv.ErrFenceMoved) {
		return err
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.last == read {
		a.last = FenceRead{}
	}
	return ErrReadAgain
}
