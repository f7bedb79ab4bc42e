// Package kvscript has a kv.Watcher that returns scripted deliveries.
package kvscript

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/typedfold/fold/runtime/kv"
)

// ErrScriptOver is returned by Open when no Opening is left.
var ErrScriptOver = errors.New("the script is over")

// Turn scripts one call to Next.
type Turn struct {
	// Wait, if not nil, blocks the call until it is ready or the context is done.
	Wait <-chan struct{}
	// Delivery is returned regardless of the caller's limits.
	Delivery kv.Delivery
	// Err, if not nil, is returned instead and ends the watch.
	Err error
}

// Deliver returns a Turn that delivers updates, with the last revision as the frontier.
func Deliver(updates ...kv.Update) Turn {
	d := kv.Delivery{Updates: updates}
	if len(updates) > 0 {
		d.Frontier = updates[len(updates)-1].Version.Seq()
	}
	return Turn{Delivery: d}
}

// Opening scripts one call to Open.
type Opening struct {
	// Err, if not nil, is returned by Open.
	Err error
	// Info is the watch's Info.
	Info kv.LogInfo
	// Turns scripts the calls to Next, in order.
	Turns []Turn
	// End is returned by Next after the last turn. If it is nil, Next blocks until its context is done or the watch is
	// closed.
	End error
}

// Script is a kv.Watcher that returns scripted results and records its requests. It is safe for concurrent use.
type Script struct {
	mu       sync.Mutex
	info     kv.LogInfo
	infoErr  error
	openings []Opening
	opens    []kv.OpenRequest
	closed   int
}

var _ kv.Watcher = (*Script)(nil)

// NewScript returns a Script that uses the openings in order. Further calls to Open return ErrScriptOver.
func NewScript(info kv.LogInfo, openings ...Opening) *Script {
	return &Script{info: info, openings: openings}
}

// Then appends openings to the script.
func (s *Script) Then(openings ...Opening) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.openings = append(s.openings, openings...)
}

// SetInfo sets the result of Info.
func (s *Script) SetInfo(info kv.LogInfo, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.info, s.infoErr = info, err
}

// Opens returns the requests passed to Open so far.
func (s *Script) Opens() []kv.OpenRequest {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.opens)
}

// Closed returns the number of closed watches.
func (s *Script) Closed() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.closed
}

// Info returns the scripted result.
func (s *Script) Info(ctx context.Context) (kv.LogInfo, error) {
	if err := ctx.Err(); err != nil {
		return kv.LogInfo{}, fmt.Errorf("read log info: %w", err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.info, s.infoErr
}

// Open records the request and plays the next Opening.
func (s *Script) Open(ctx context.Context, req kv.OpenRequest) (kv.Watch, error) {
	if err := ctx.Err(); err != nil {
		return nil, fmt.Errorf("open watch: %w", err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.opens = append(s.opens, req)
	if len(s.openings) == 0 {
		return nil, fmt.Errorf("open watch: %w", ErrScriptOver)
	}
	o := s.openings[0]
	s.openings = s.openings[1:]
	if o.Err != nil {
		return nil, o.Err
	}
	return &scriptedWatch{script: s, opening: o, done: make(chan struct{})}, nil
}

type scriptedWatch struct {
	script  *Script
	opening Opening
	turn    int
	err     error
	close   sync.Once
	done    chan struct{}
}

func (w *scriptedWatch) Info() kv.LogInfo { return w.opening.Info }

func (w *scriptedWatch) Next(ctx context.Context, into kv.Delivery, _, _ int) (kv.Delivery, error) {
	if w.err != nil {
		return into, w.err
	}
	t := Turn{Err: w.opening.End}
	if w.turn < len(w.opening.Turns) {
		t = w.opening.Turns[w.turn]
		w.turn++
	} else if t.Err == nil {
		t.Wait = make(chan struct{})
	}
	if w.err = w.wait(ctx, t.Wait); w.err == nil {
		w.err = t.Err
	}
	if w.err != nil {
		return into, w.err
	}
	into.Updates = append(into.Updates, t.Delivery.Updates...)
	into.Frontier, into.Pending = t.Delivery.Frontier, t.Delivery.Pending
	return into, nil
}

func (w *scriptedWatch) wait(ctx context.Context, until <-chan struct{}) error {
	if err := ctx.Err(); err != nil {
		return fmt.Errorf("watch: %w", err)
	}
	select {
	case <-w.done:
		return fmt.Errorf("watch closed: %w", kv.ErrWatchLost)
	default:
	}
	if until == nil {
		return nil
	}
	select {
	case <-until:
		return nil
	case <-w.done:
		return fmt.Errorf("watch closed: %w", kv.ErrWatchLost)
	case <-ctx.Done():
		return fmt.Errorf("watch: %w", ctx.Err())
	}
}

func (w *scriptedWatch) Close(context.Context) error {
	w.close.Do(func() {
		w.script.mu.Lock()
		w.script.closed++
		w.script.mu.Unlock()
		close(w.done)
	})
	return nil
}
