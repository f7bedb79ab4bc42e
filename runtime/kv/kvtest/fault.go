package kvtest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/typedfold/fold/runtime/kv"
)

// ErrInjected is the error of a Fault with Fail set.
var ErrInjected = errors.New("injected fault")

// Point is a kind of call where a Fault takes effect.
type Point uint8

const (
	// PointInfo is Log.Info.
	PointInfo Point = iota
	// PointOpen is Log.Open.
	PointOpen
	// PointNext is Next of any of the log's watches.
	PointNext
	// PointDelivery is a Next that is about to return updates.
	PointDelivery
	// PointRead is Log.Get and Log.Entry.
	PointRead
	// PointList is Log.Keys, Log.LastVersions and Log.Scan, when iteration begins.
	PointList
	// PointWrite is Put, Create, Update, Delete and WriteBatch.
	PointWrite

	pointCount
)

// Shape selects how a fault alters a delivery.
type Shape uint8

const (
	// ShapeTrue leaves the delivery as it is.
	ShapeTrue Shape = iota
	// ShapeDuplicate repeats the previous update before the new ones. The first delivery repeats its own first update.
	ShapeDuplicate
	// ShapeUnknownVersion clears the version of the last update, and keeps the frontier before it.
	ShapeUnknownVersion
	// ShapeGap silently drops the delivery's first update.
	ShapeGap
)

// Fault is one scripted misbehaviour. Its effects happen in the order of the fields.
type Fault struct {
	// At selects the kind of call. After Inject, Skip such calls pass, and the next Times (default 1) are affected.
	At    Point
	Skip  int
	Times int

	// Do runs first, with no lock held. Use it to interleave a write, an eviction or a settings change.
	Do func(l *Log)
	// Delay blocks the call for that long, or if negative until its context is done. A write whose context ends first
	// is not stored, but returns kv.ErrOutcomeUnknown.
	Delay time.Duration
	// Err fails the call without any effect. Fail does the same with ErrInjected, which at PointNext also matches
	// kv.ErrWatchLost.
	Err  error
	Fail bool

	// After, at PointList, defers the fault until that many keys were listed, including tombstones. A shorter listing
	// is unaffected. Short silently truncates the listing there.
	After int
	Short bool
	// AnswerLost, at PointWrite, stores the write but returns kv.ErrOutcomeUnknown.
	AnswerLost bool
	// Unchecked, at PointOpen, skips the window and identity checks. As in plain JetStream, a start below the first
	// revision is silently clamped, and one past the end waits.
	Unchecked bool
	// Stale, at PointInfo, returns the result of the previous Info call.
	Stale bool
	// Limit, at PointNext, caps the number of updates unless it is 0.
	Limit int
	// Shape, at PointDelivery, alters the delivery.
	Shape Shape
}

type armedFault struct {
	Fault
	from, to int // call numbers, both inclusive
}

// Inject arms faults; several may hit the same call.
func (l *Log) Inject(faults ...Fault) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, f := range faults {
		from := l.calls[f.At] + f.Skip + 1
		l.faults = append(l.faults, &armedFault{Fault: f, from: from, to: from + max(f.Times, 1) - 1})
	}
}

// Calls returns the number of calls at p so far, for tests that inject a fault at each in turn.
func (l *Log) Calls(p Point) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.calls[p]
}

// ClearFaults disarms all faults.
func (l *Log) ClearFaults() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.faults = nil
}

// effects holds the faults that remain to be applied to a call after Do, Delay and Err.
type effects struct {
	answerLost, unchecked, stale bool
	limit                        int
	shape                        Shape
	short                        bool
	later                        []Fault // deferred by Fault.After
}

// enter counts a call and applies its faults. The call must fail with the returned error.
func (l *Log) enter(ctx context.Context, p Point, op string) (effects, error) {
	var e effects
	if err := ctx.Err(); err != nil {
		return e, fmt.Errorf("%s: %w", op, err)
	}
	for _, f := range l.hit(p) {
		if p == PointList && f.After > 0 {
			e.later = append(e.later, f)
		} else if err := l.act(ctx, f, &e); err != nil {
			return e, fmt.Errorf("%s: %w", op, err)
		}
	}
	return e, nil
}

// act applies one fault.
func (l *Log) act(ctx context.Context, f Fault, e *effects) error {
	if f.Do != nil {
		f.Do(l)
	}
	if err := hold(ctx, f.Delay); err != nil && f.At == PointWrite {
		return fmt.Errorf("%w: %w", kv.ErrOutcomeUnknown, err)
	} else if err != nil {
		return err
	}
	if err := f.failure(); err != nil {
		return err
	}
	e.answerLost = e.answerLost || f.AnswerLost
	e.unchecked = e.unchecked || f.Unchecked
	e.stale = e.stale || f.Stale
	e.short = e.short || f.Short
	if f.Limit > 0 && (e.limit == 0 || f.Limit < e.limit) {
		e.limit = f.Limit
	}
	e.shape = max(e.shape, f.Shape)
	return nil
}

// listed applies the faults that were deferred until n keys are listed.
func (l *Log) listed(ctx context.Context, n int, e *effects) error {
	for _, f := range e.later {
		if f.After == n {
			if err := l.act(ctx, f, e); err != nil {
				return err
			}
		}
	}
	return nil
}

func (l *Log) hit(p Point) []Fault {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.calls[p]++
	n := l.calls[p]
	var hit []Fault
	l.faults = slices.DeleteFunc(l.faults, func(f *armedFault) bool {
		if f.At != p || n < f.from {
			return false
		}
		if n <= f.to {
			hit = append(hit, f.Fault)
		}
		return n >= f.to
	})
	return hit
}

func (f *Fault) failure() error {
	switch {
	case f.Err != nil:
		return f.Err
	case f.Fail && f.At == PointNext:
		return fmt.Errorf("%w: %w", kv.ErrWatchLost, ErrInjected)
	case f.Fail:
		return ErrInjected
	}
	return nil
}

func hold(ctx context.Context, d time.Duration) error {
	if d == 0 {
		return nil
	}
	var over <-chan time.Time
	if d > 0 {
		t := time.NewTimer(d)
		defer t.Stop()
		over = t.C
	}
	select {
	case <-over:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
