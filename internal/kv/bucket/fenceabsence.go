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
	// quickAt is when the last quick read ended.
	quickAt time.Time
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

// LinkHasRecovered reports whether r found the link slow, and a later read was quick.
func (r FenceRead) LinkHasRecovered(later Span) bool {
	return r.SlowLink && later.Began.After(r.Began) && !isSlow(later)
}

func isSlow(read Span) bool { return read.Ended.Sub(read.Began) >= slowRead }

// NoRecordError is the kv.ErrKeyNotFound of a bucket whose callers may have to wait for a read of the fence record.
type NoRecordError struct {
	// During is the span of the read itself.
	During Span
}

func (*NoRecordError) Error() string { return kv.ErrKeyNotFound.Error() }

func (*NoRecordError) Unwrap() error { return kv.ErrKeyNotFound }

// Saw records a read that began at the given time and has just found no record.
func (a *FenceAbsence) Saw(began time.Time) { a.sawDuring(Since(began)) }

// sawDuring records a read that found no record. The link counts as slow after two slow reads in a row, since a single
// one is usually an outage that is over, or has waited behind the writer's own backlog.
//
// So on a link that has been quick, the first slow read admits no write. Those writes would delay the second read too.
func (a *FenceAbsence) sawDuring(read Span) {
	a.mu.Lock()
	defer a.mu.Unlock()
	switch {
	case read.Began.Before(a.last.Began):
		return
	case !isSlow(read):
		a.slowAt = time.Time{}
		a.quickAt = read.Ended
	case read.Began.Before(a.quickAt): // it has waited behind the writes that the quick read admitted
		return
	case a.slowAt.IsZero():
		a.slowAt = read.Ended
	}

	slowTwice := !a.slowAt.IsZero() && !read.Began.Before(a.slowAt)
	mayBeBacklog := isSlow(read) && !slowTwice && !a.quickAt.IsZero()
	if !mayBeBacklog {
		a.last = FenceRead{Began: read.Began, ended: read.Ended, SlowLink: slowTwice}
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
